package org.apache.kafka.common.utils;

/** The file connector of Kafka 3.9 asks this class for its version, and Kafka 4.4 has moved it. */
public class AppInfoParser {
    public static String getVersion() {
        return "3.9.1";
    }
}
