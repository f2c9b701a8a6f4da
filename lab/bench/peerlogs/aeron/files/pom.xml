<?xml version="1.0" encoding="UTF-8"?>
<!-- What the peer Aeron Cluster needs: the media driver, the archive, the cluster and their clients. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>com.github.btrlog</groupId>
  <artifactId>aeron-peer</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>io.aeron</groupId>
      <artifactId>aeron-cluster</artifactId>
      <version>1.51.0</version>
    </dependency>
  </dependencies>
</project>
