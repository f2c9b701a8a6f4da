// Package lab starts gateways and real Kafka as processes, for the tests and the benchmark.
package lab

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// Lab is nodes and the servers beside them. It is not safe for concurrent use.
type Lab struct {
	process.Group
	cleanups []func()
}

// Close kills all processes.
func (l *Lab) Close() {
	for i := range l.cleanups {
		l.cleanups[len(l.cleanups)-1-i]()
	}
	l.cleanups = nil
	l.Group.Close()
}

// ports reserves at least two.
func (l *Lab) ports() (int, error) {
	first, release, err := testport.Take()
	if err == nil {
		l.cleanups = append(l.cleanups, release)
	}
	return first, err
}

// Gateway is 'btrlog kafka'. It keeps its addresses across restarts.
type Gateway struct {
	*process.Process
	Address, Metrics string
	// Prepare, if not nil, may change the command before each start.
	Prepare func(*exec.Cmd)
	Args    []string
}

// AddGateway does not start it.
func (l *Lab) AddGateway(id int, flags ...string) (*Gateway, error) {
	port, err := l.ports()
	g := &Gateway{Address: fmt.Sprint("127.0.0.1:", port), Metrics: fmt.Sprint("127.0.0.1:", port+1)}
	g.Args = append([]string{l.Program, "kafka", "--id", fmt.Sprint(id), "--listen", g.Address, "--metrics", g.Metrics},
		flags...)
	l.cleanups = append(l.cleanups, func() { g.Kill() })
	return g, err
}

// Start waits until the gateway serves.
func (g *Gateway) Start(ctx context.Context) (err error) {
	cmd := exec.Command(g.Args[0], g.Args[1:]...)
	cmd.Env = process.Environ()
	if g.Prepare != nil {
		g.Prepare(cmd)
	}
	if g.Process, err = process.Start(cmd); err == nil {
		_, err = g.FirstLine(ctx)
	}
	return err
}

// Java returns a command that has the jars in $KAFKA_JARS.
func Java(args ...string) *exec.Cmd {
	return exec.Command("java", append([]string{"-cp", os.Getenv("KAFKA_JARS") + "/*", "-Xmx1g", "-XX:+UseSerialGC",
		"-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"}, args...)...)
}

const brokerSettings = `process.roles=broker,controller
node.id=%[1]d
controller.quorum.voters=%[2]s
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://127.0.0.1:%[3]d,CONTROLLER://127.0.0.1:%[4]d
advertised.listeners=PLAINTEXT://127.0.0.1:%[3]d
log.dirs=%[5]s
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
group.initial.rebalance.delay.ms=0
log.cleaner.dedupe.buffer.size=2097152
`

// StartKafka starts brokers with further settings and options for Java, and returns their
// addresses.
func (l *Lab) StartKafka(
	ctx context.Context, count int, settings string, options ...string,
) (addresses []string, err error) {
	ports := make([]int, count)
	voters := make([]string, count)
	brokers := make([]*process.Process, count)
	for i := range ports {
		if ports[i], err = l.ports(); err != nil {
			return nil, err
		}
		voters[i] = fmt.Sprintf("%d@127.0.0.1:%d", i, ports[i]+1)
	}
	for i, port := range ports {
		dir := filepath.Join(l.Dir, fmt.Sprint("kafka-", port))
		file := dir + ".properties"
		text := fmt.Sprintf(brokerSettings, i, strings.Join(voters, ","), port, port+1, dir)
		if err := os.WriteFile(file, []byte(text+settings), 0o600); err != nil {
			return nil, err
		}
		format := Java("kafka.tools.StorageTool", "format", "-t", "YnRybG9nLWJlbmNobWFyaw", "-c", file)
		if out, err := format.CombinedOutput(); err != nil {
			return nil, fmt.Errorf("%w: %s", err, out)
		}
		brokers[i], err = process.Start(Java(append(options,
			"-Dorg.slf4j.simpleLogger.log.kafka.server.KafkaRaftServer=info", "kafka.Kafka", file)...))
		if err != nil {
			return nil, err
		}
		l.cleanups = append(l.cleanups, brokers[i].Kill)
		addresses = append(addresses, fmt.Sprint("127.0.0.1:", port))
	}
	for _, b := range brokers {
		started := func() bool { return strings.Contains(b.Output(), "Server started") }
		if err := b.Await(ctx, "Kafka", started); err != nil {
			return nil, err
		}
	}
	return addresses, nil
}
