package mount_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
)

// bankReply has the fields of all pages of testdata/bank.
type bankReply struct {
	Worker    int
	Total     int64
	Found     bool
	Integrity []string
	Columns   []string
	Wrong     []int // accounts whose balance differs from their transfers
	Keys      []int64
}

// askBank sends one request, and never repeats it.
func askBank(method, url string) (reply bankReply, _ error) {
	request, err := http.NewRequest(method, url, nil)
	if err != nil {
		return reply, err
	}
	client := http.Client{Timeout: testbed.Patience, Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Do(request)
	if err != nil {
		return reply, err
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return reply, err
	}
	if response.StatusCode != http.StatusOK {
		return reply, fmt.Errorf("%s %s: %s: %.300s", method, url, response.Status, body)
	}
	return reply, json.Unmarshal(body, &reply)
}

// bankLedger is what the clients know, across all hosts.
type bankLedger struct {
	lastKey atomic.Int64

	mu           sync.Mutex
	acknowledged []int64
}

func (l *bankLedger) acknowledge(key int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acknowledged = append(l.acknowledged, key)
}

// newest returns the last acknowledged transfer, or 0.
func (l *bankLedger) newest() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.acknowledged) == 0 {
		return 0
	}
	return l.acknowledged[len(l.acknowledged)-1]
}

const (
	bankWriters = 4
	bankReaders = 2
)

// bankClients is the load on one host. Each client runs until a request of its own fails.
type bankClients struct {
	t      *testing.T
	url    string
	ledger *bankLedger

	answered [bankWriters + bankReaders]atomic.Int64
	writers  sync.Map    // the process IDs of the workers that have committed
	excused  atomic.Bool // the host is being killed, so requests may fail
	running  sync.WaitGroup
}

func startBankClients(t *testing.T, url string, ledger *bankLedger) *bankClients {
	c := &bankClients{t: t, url: url, ledger: ledger}
	for i := range c.answered {
		request := c.look
		if i < bankWriters {
			request = c.transfer
		}
		c.running.Go(func() {
			err := request()
			for ; err == nil; err = request() {
				c.answered[i].Add(1)
			}
			if !c.excused.Load() {
				t.Errorf("a request has failed before the kill: %v", err)
			}
		})
	}
	return c
}

func (c *bankClients) transfer() error {
	key := c.ledger.lastKey.Add(1)
	reply, err := askBank(http.MethodPost, fmt.Sprint(c.url, "/transfer/", key))
	if err == nil {
		c.ledger.acknowledge(key)
		c.writers.Store(reply.Worker, true)
	}
	return err
}

// look checks that any worker sees what any other has committed.
func (c *bankClients) look() error {
	key := c.ledger.newest()
	reply, err := askBank(http.MethodGet, fmt.Sprint(c.url, "/look/", key))
	if err == nil && (reply.Total != 0 || key != 0 && !reply.Found) {
		c.t.Errorf("after transfer %d, a reader sees %+v", key, reply)
	}
	return err
}

// advance waits for about that many more transfers. Every client must take part, so that a request
// which hangs is not excused by the kill.
func (c *bankClients) advance(transfers int) {
	c.t.Helper()
	var goals [len(c.answered)]int64
	for i := range goals {
		goals[i] = c.answered[i].Load() + int64(max(2, transfers/bankWriters))
	}
	for i, goal := range goals {
		await(c.t, "requests", func() bool { return c.t.Failed() || c.answered[i].Load() >= goal })
	}
	if c.t.Failed() {
		c.t.FailNow()
	}
}

// workers returns the process IDs of the workers that have committed.
func (c *bankClients) workers() (pids []int) {
	for pid := range c.writers.Range {
		pids = append(pids, pid.(int))
	}
	return pids
}

// endWith calls kill while the clients run, and waits until they have noticed.
func (c *bankClients) endWith(kill func()) {
	c.excused.Store(true)
	kill()
	c.running.Wait()
}
