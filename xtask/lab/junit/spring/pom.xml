<?xml version="1.0" encoding="UTF-8"?>
<!-- Runs the manual's example for Spring Boot. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>org.springframework.boot</groupId>
    <artifactId>spring-boot-starter-parent</artifactId>
    <version>4.2.1</version>
    <relativePath/>
  </parent>
  <groupId>kbo.lab</groupId>
  <artifactId>spring</artifactId>
  <dependencies>
    <dependency>
      <groupId>org.springframework.boot</groupId>
      <artifactId>spring-boot-starter-kafka</artifactId>
    </dependency>
    <dependency>
      <groupId>org.springframework.boot</groupId>
      <artifactId>spring-boot-starter-test</artifactId>
    </dependency>
    <dependency>
      <groupId>local.kbo</groupId>
      <artifactId>kbo-junit</artifactId>
      <version>${kbo.version}</version>
    </dependency>
  </dependencies>
  <build>
    <testSourceDirectory>.</testSourceDirectory>
  </build>
</project>
