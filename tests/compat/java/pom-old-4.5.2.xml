<?xml version="1.0" encoding="UTF-8"?>
<!-- Only names what is fetched: an old Java client. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>raftmq.compat</groupId>
  <artifactId>rocketmq-client-jars</artifactId>
  <version>4.5.2</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.rocketmq</groupId>
      <artifactId>rocketmq-client</artifactId>
      <version>4.5.2</version>
    </dependency>
  </dependencies>
</project>
