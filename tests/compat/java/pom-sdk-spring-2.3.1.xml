<?xml version="1.0" encoding="UTF-8"?>
<!-- Only names what is fetched: the Spring Boot starter for gRPC, with its SDK and Spring Boot. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>raftmq.compat</groupId>
  <artifactId>rocketmq-v5-client-spring-boot-starter-jars</artifactId>
  <version>2.3.1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.rocketmq</groupId>
      <artifactId>rocketmq-v5-client-spring-boot-starter</artifactId>
      <version>2.3.1</version>
    </dependency>
  </dependencies>
</project>
