<?xml version="1.0" encoding="UTF-8"?>
<!-- Only names what is fetched: Alibaba Cloud's client for remoting. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>raftmq.compat</groupId>
  <artifactId>ons-client-jars</artifactId>
  <version>1.8.8.8</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>com.aliyun.openservices</groupId>
      <artifactId>ons-client</artifactId>
      <version>1.8.8.8.Final</version>
    </dependency>
  </dependencies>
</project>
