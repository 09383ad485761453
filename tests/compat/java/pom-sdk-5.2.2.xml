<?xml version="1.0" encoding="UTF-8"?>
<!-- Only names what is fetched: the newest Java SDK for gRPC. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>raftmq.compat</groupId>
  <artifactId>rocketmq-client-java-jars</artifactId>
  <version>5.2.2</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.rocketmq</groupId>
      <artifactId>rocketmq-client-java</artifactId>
      <version>5.2.2</version>
    </dependency>
  </dependencies>
</project>
