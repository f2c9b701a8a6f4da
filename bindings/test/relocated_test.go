package test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

const shadingProject = `<project><modelVersion>4.0.0</modelVersion>
<groupId>test</groupId><artifactId>connector</artifactId><version>1</version>
<build><plugins>
  <plugin><artifactId>maven-jar-plugin</artifactId><version>3.4.2</version></plugin>
  <plugin><artifactId>maven-shade-plugin</artifactId><version>3.6.0</version><configuration><relocations><relocation>
    <pattern>io.btrlog</pattern><shadedPattern>connector.shaded.wal</shadedPattern>EXCLUDES
  </relocation></relocations></configuration></plugin>
</plugins></build></project>`

// shade returns a jar with the program Guest and the client, whose package Maven has relocated.
func shade(t *testing.T, excludes string) string {
	t.Helper()
	dir := t.TempDir()
	project := strings.Replace(shadingProject, "EXCLUDES", excludes, 1)
	cluster.Must(t, os.WriteFile(filepath.Join(dir, "pom.xml"), []byte(project), 0o644))
	run(t, shell(dir, `mkdir -p target/classes && cd target/classes
"$JAVA_HOME/bin/jar" -xf "$PROGRAMS/btrlog.jar"
rm -r module-info.class META-INF
cp "$PROGRAMS"/Guest*.class .
cd ../.. && mvn -q -B -Dmaven.repo.local="$MAVEN_REPOSITORY" jar:jar shade:shade`,
		"PROGRAMS="+rig.Built("programs"), "JAVA_HOME="+rig.Built("programs/jdk17"),
		"MAVEN_REPOSITORY="+rig.Built("maven-for-shading"), "MAVEN_OPTS=-XX:TieredStopAtLevel=1"))
	return filepath.Join(dir, "target", "connector-1.jar")
}

// Connectors for Spark and Flink move their dependencies into a package of their own.
func TestARelocatedJarWorks(t *testing.T) {
	n := startNodes(t, nil)
	works := func(log, jar string, options ...string) {
		t.Helper()
		options = append(options, "-cp", jar, "-Xcheck:jni", "-XX:+AllowUserSignalHandlers", "Guest", n.list, log)
		equal(t, run(t, rig.Java("java17", options...)), "")
	}
	jar := shade(t, "")
	works("bundled", jar)
	works("installed", jar, "-Dbtrlog.library="+rig.Library("libbtrlog.so"))
	works("resources-stay", shade(t, "<excludes><exclude>io/btrlog/libbtrlog*</exclude></excludes>"))
}
