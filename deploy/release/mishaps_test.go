package main

import (
	"fmt"
	"os/exec"
	"time"
)

// These steps of TestVolumes let daemons and machines fail.

const daemonPods = "kubectl -n btrlog-csi get pods -l btrlog/volume-daemon"

// signalDaemon finds the daemon by its container, and signals no other process.
func signalDaemon(signal string) string {
	return `id=$(` + daemonPods + ` -o jsonpath='{..containerStatuses[0].containerID}')
		kill -` + signal + ` $(grep -l "${id#containerd://}" /proc/[0-9]*/cgroup | cut -d / -f 3)`
}

// awaitOneDaemon waits until only the database's machine has a daemon.
func (l *ledger) awaitOneDaemon() {
	l.lab.t.Helper()
	l.lab.await(`[ "$(` + daemonPods + ` -o jsonpath='{..nodeName}')" = ` + l.machine + " ]")
}

// outlast waits for the given time to pass.
func (l *ledger) outlast(d time.Duration) {
	l.lab.await(fmt.Sprintf("[ $(date +%%s) -gt %d ]", time.Now().Add(d).Unix()))
}

func killDaemon(l *ledger) {
	l.replace("the daemon is killed", signalDaemon("KILL"))
	l.lab.await("kubectl -n shop get events | grep VolumeLost")
}

// hangDaemon follows cancelDrain, after which the kubelet would not kill the daemon.
func hangDaemon(l *ledger) {
	l.replace("the daemon hangs", signalDaemon("STOP"))
	l.lab.await("kubectl -n shop get events | grep 'VolumeHangs.*so it is killed'")
	l.awaitOneDaemon()
}

const drain = "kubectl drain $machine --ignore-daemonsets --delete-emptydir-data --pod-selector '!btrlog/set'"

// drainMachine evicts the daemon together with its database, which must still shut down in order.
func drainMachine(l *ledger) {
	old := l.machine
	l.replace("the machine is drained", drain+" --timeout 5m")
	l.lab.run("kubectl -n shop logs db-0 | grep 'was shut down at'; kubectl uncordon " + old)
}

// cancelDrain evicts the daemon, while a disruption budget keeps its database.
func cancelDrain(l *ledger) {
	l.lab.run("kubectl -n shop create poddisruptionbudget db --selector app=db --min-available 1")
	l.lab.refuses("machine="+l.machine+"\n"+drain+" --timeout 15s", "disruption budget")
	l.lab.run("kubectl uncordon " + l.machine + "; kubectl -n shop delete poddisruptionbudget db")

	deadline, err := time.Parse(time.RFC3339, l.lab.run(daemonPods+" -o jsonpath='{..deletionTimestamp}'"))
	check(l.lab.t, err)
	if deadline.Before(time.Now().AddDate(50, 0, 0)) {
		l.lab.t.Fatalf("the kubelet will kill the daemon at %v", deadline)
	}
	l.advance()
	l.lab.prints("db 'metadata.uid} {..restartCount'", l.pod+" 0")
}

// moveToFullMachine leaves the other machines less memory than a daemon asks for. The pods that
// have taken it must stay.
func moveToFullMachine(l *ledger) {
	const fillers = "kubectl -n default get pods -o jsonpath='{..phase}'"
	old := l.machine
	l.lab.run(`for m in $(kubectl get nodes -o jsonpath='{..metadata.name}' | sed 's/` + old + `//'); do
		all=$(kubectl get node $m -o jsonpath='{.status.allocatable.memory}' | numfmt --from auto)
		taken=$(kubectl describe node $m | awk '$1 == "memory" { print $2 }' | numfmt --from auto)
		echo "---
{apiVersion: v1, kind: Pod, metadata: {name: filler-$m}, spec: {nodeName: $m, terminationGracePeriodSeconds: 1,
  containers: [{name: filler, image: 'postgres:18', command: [cat, /dev/ptmx],
    resources: {requests: {memory: $((all - taken - 20000000))}}}]}}" | kubectl -n default create -f -
		done`)
	l.lab.await(`[ "$(` + fillers + `)" = "Running Running" ]`)

	l.replace("the database moves to a full machine", "kubectl cordon $machine; kubectl -n shop delete pod db-0")
	l.lab.await("kubectl -n shop get events | grep VolumeUnreserved")
	l.lab.prints(fillers, "Running Running")
	l.lab.run("kubectl -n default delete pods --all; kubectl uncordon " + old)
}

// cutOff runs a script while the database's machine has no network. The machine then returns, with
// the database that it still runs.
func (l *ledger) cutOff(what, script string) {
	l.lab.t.Helper()
	old := l.machine
	l.replace(what, "ip link set $machine down\n"+script)
	l.advance()

	l.lab.run(fmt.Sprintf(`n=$(ip -o address show %s | grep -o ' 10\.[0-9]*' | tr -d ' '); ip link set %[1]s up
		ip route add $n.1.0/24 via $n.0.2; kubectl patch node %[1]s -p '{"spec": {"taints": []}}'
		kubectl uncordon %[1]s`, old))
	l.lab.await("kubectl wait --timeout 0 --for condition=Ready node/" + old)
	l.awaitOneDaemon()
	awaitReady(l.lab, 3)
	l.awaitAllCopies()
}

// awaitAllCopies has the records archived that a node has missed, as an operator would before the
// next stop. Left alone, they would lack a copy for the five minutes of the flush age.
func (l *ledger) awaitAllCopies() {
	l.lab.t.Helper()
	l.lab.await(`for node in btrlog-{a,b,c}-0; do admin cluster ok-to-stop --wait 1m $node; done
		admin cluster status --check`)
}

func deleteByForce(l *ledger) {
	l.cutOff("the pod is deleted by force", block(l.lab.t, volumesGuide, "Moving a database by hand", "sh"))
	l.lab.run("kubectl -n shop get events | grep VolumeStarting")
}

func markOutOfService(l *ledger) {
	l.cutOff("the machine is marked", block(l.lab.t, volumesGuide, "Marking a machine out of service", "sh"))
}

func enableFailover(l *ledger) {
	l.lab.run(block(l.lab.t, volumesGuide, "When a machine fails", "sh") +
		"kubectl -n btrlog-csi rollout status --timeout 5m deploy/btrlog-failover")
}

func cutOffAndReturn(l *ledger) {
	l.cutOff("the machine is cut off", "")
	l.lab.run("kubectl -n shop get events | grep VolumeFailover")
}

// stopLogNodes also makes the database's machine unreachable for Kubernetes, but for nobody else.
// The volume is silent for two minutes then, through no fault of that machine.
func stopLogNodes(l *ledger) {
	const (
		identities = "db 'metadata.uid} {.metadata.deletionTimestamp'; " + daemonPods + " -o jsonpath='{..uid}'"
		scale      = "kubectl -n btrlog scale statefulset btrlog-{a,b,c} --replicas "
	)
	route := func(verb string) string {
		return fmt.Sprint("ip -n ", l.machine, " route ", verb, " blackhole ", apiService)
	}
	unreachable := "kubectl wait --timeout 0 --for condition=Ready=Unknown node/" + l.machine
	before := l.lab.run(identities)

	l.lab.run(scale + "0; kubectl -n btrlog wait --for delete --timeout 3m pods -l btrlog/set")
	l.lab.run(route("add"))
	l.outlast(2 * time.Minute)
	l.lab.run(unreachable)
	// Both replicas may have reported the earlier failover, so this counts pods and not events.
	l.lab.prints(`kubectl -n shop get events --field-selector reason=VolumeFailover \
		-o jsonpath='{.items[*].involvedObject.uid}' | tr ' ' '\n' | sort -u | grep -c .`, "1")
	l.lab.await("kubectl -n btrlog-csi logs -l app.kubernetes.io/name=btrlog-csi-failover >said\n" +
		"grep 'stays.*db-0' said")

	l.lab.run(scale + "1")
	l.advance()
	l.outlast(40 * time.Second) // more than the setting
	l.lab.run(unreachable + "; " + route("delete"))
	awaitReady(l.lab, 3)
	l.lab.prints(identities, before)
}

func killMachine(l *ledger, machines map[string]*exec.Cmd) {
	l.awaitAllCopies()
	l.lab.await("kubectl -n btrlog-csi get deploy/btrlog-failover -o jsonpath='{.status.readyReplicas}' | grep -x 2")
	check(l.lab.t, machines[l.machine].Process.Kill())
	l.replace("the machine is killed", "")
}
