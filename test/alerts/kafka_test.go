//go:build alerts && linux

package alerts

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"os/exec"
	"time"

	"github.com/btrlog/btrlog/lab/rig/process"
)

// gateway is 'btrlog kafka'. Its clients here need only three requests, which are written out
// below.
type gateway struct {
	*process.Process
	address string
}

func (c *cluster) gatewayJob() string { return "gateways-of-" + c.job }

// startGateway starts one with the next id, and lets Prometheus scrape it.
func (c *cluster) startGateway() {
	host := fmt.Sprintf("127.0.77.%d", lastHost.Add(1))
	cmd := exec.Command(c.program, "kafka", "--store", c.storeURL, "--replicas", "1", "--partitions", "2",
		"--id", fmt.Sprint(len(c.gateways)), "--listen", host+":9092", "--metrics", host+":9093")
	cmd.Env = process.Environ()
	g := gateway{Process: process.MustStart(c.t, cmd), address: host + ":9092"}
	_, err := g.FirstLine(c.t.Context())
	must(c.t, err)
	c.gateways = append(c.gateways, g)
	var targets []string
	for _, g := range c.gateways {
		targets = append(targets, g.address[:len(g.address)-1]+"3")
	}
	c.scrape(c.t, c.gatewayJob(), "http", targets...)
}

// encode returns numbers and strings as Kafka's protocol has them.
func encode(fields ...any) (out []byte) {
	for _, field := range fields {
		if text, ok := field.(string); ok {
			out = append(binary.BigEndian.AppendUint16(out, uint16(len(text))), text...)
		} else {
			out, _ = binary.Append(out, binary.BigEndian, field) // all have a fixed size
		}
	}
	return out
}

// ask sends a request to the first gateway, and waits for the reply.
func (c *cluster) ask(key, version int16, body ...any) {
	conn, err := net.Dial("tcp", c.gateways[0].address)
	must(c.t, err)
	defer func() { _ = conn.Close() }()
	must(c.t, conn.SetDeadline(time.Now().Add(patience)))
	request := encode(key, version, int32(1), "test", encode(body...))
	_, err = conn.Write(encode(int32(len(request)), request))
	must(c.t, err)
	_, err = io.ReadFull(conn, make([]byte, 4))
	must(c.t, err)
}

// leaveGroupBehind commits an offset, and then produces 2,000 records.
func leaveGroupBehind(c *cluster) {
	const produce, metadata, offsetCommit = 0, 3, 8
	const one, first, none = int32(1), int32(0), int32(-1)
	c.startGateway()
	c.ask(metadata, 1, one, "orders")
	c.ask(offsetCommit, 2, "billing", none, "", int64(-1), one, "orders", one, first, int64(0), "")
	c.await(`btrlog_kafka_consumer_lag{group="billing"} == 0`)
	const records = 50
	now := time.Now().UnixMilli()
	checked := encode(int16(0), int32(records-1), now, now, int64(-1), int16(-1), none, int32(records))
	for i := range byte(records) {
		checked = append(checked, 12, 0, 0, 2*i, 1, 1, 0) // no key and no value
	}
	sum := crc32.Checksum(checked, crc32.MakeTable(crc32.Castagnoli))
	batch := encode(int64(0), int32(len(checked)+9), none, int8(2), sum, checked)
	for range 2000 / records {
		c.ask(produce, 3, int16(-1), int16(-1), int32(30_000), one, "orders", one, first, int32(len(batch)), batch)
	}
}

// loseGatewayInOutage kills a gateway while no other can take over.
func loseGatewayInOutage(c *cluster) {
	c.startGateway()
	c.await(`count(btrlog_kafka_partitions > 0) == 2 and min(btrlog_kafka_gateways) == 2`)
	c.outage.Store(true)
	c.gateways[1].Kill()
}
