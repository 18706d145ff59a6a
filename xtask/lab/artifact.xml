<?xml version="1.0" encoding="UTF-8"?>
<!-- The jars of one program from Maven Central. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>kbo.lab</groupId>
  <artifactId>artifact-jars</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>${lab.group}</groupId>
      <artifactId>${lab.name}</artifactId>
      <version>${lab.version}</version>
    </dependency>
  </dependencies>
</project>
