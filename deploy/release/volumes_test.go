package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

const volumesGuide = "integrations/csi/README.md"

var scale = flag.Int("scale", 68, "pgbench's scale in TestVolumes; 68 is 1 GB")

// aboutDatabase defines what the scripts below ask about the pod db-0.
const aboutDatabase = `PATH=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -1):$PATH
db() { kubectl -n shop get pod db-0 -o jsonpath="{.$1}"; }
export PGUSER=postgres PGCONNECT_TIMEOUT=2 PGPASSWORD=$(cat password)
sql() { psql -h "$(db status.podIP)" -XAtq -v ON_ERROR_STOP=1 -c "$1"; }`

// TestVolumes follows integrations/csi/README.md on three machines. A ledger follows PostgreSQL
// through each failure.
func TestVolumes(t *testing.T) {
	lab := podLab(t)
	lab.run(must(filepath.Abs("testdata/images")) + " $BTRLOG_SIDECARS")
	machines := startCluster(lab)
	lab.run("for file in $BTRLOG_SIDECARS/*.yaml; do kubectl create -f $file; done")
	lab.serve("snapshot-controller", "exec $BTRLOG_SIDECARS/snapshot-controller --kubeconfig kubeconfig",
		syscall.SIGKILL)
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := lab.try(`set +e; kubectl get pods,pvc,volumesnapshots -A -o wide
				for n in shop btrlog-csi; do kubectl -n $n get events | tail -25; done
				kubectl -n shop logs --tail 20 db-0
				kubectl -n btrlog-csi logs --prefix --all-containers --tail 12 -l app.kubernetes.io/instance=btrlog`)
			t.Log(out)
		}
	})
	lab = addAdminPod(lab)
	lab.run(block(t, volumesGuide, "Installing", "sh"))
	manifest := block(t, volumesGuide, "PostgreSQL on a volume", "yaml")
	check(t, os.WriteFile(filepath.Join(lab.dir, "postgres.yaml"), []byte(manifest), 0o644))
	lab.run(block(t, volumesGuide, "PostgreSQL on a volume", "sh"))
	lab.run("kubectl -n shop get secret db -o jsonpath='{.data.password}' | base64 -d >password")
	lab.setup += "\n" + aboutDatabase
	checkDatabaseIsConfined(lab)
	lab.run(fmt.Sprintf(`sql 'create table ledger (n bigint primary key, client text)'
		pgbench -h $(db status.podIP) -q -i -s %d; sql checkpoint`, *scale))
	t.Log("the database has", lab.run("sql \"select pg_size_pretty(pg_database_size('postgres'))\""))

	l := &ledger{lab: lab}
	l.connect()
	for _, step := range []func(*ledger){
		upgradeUnderLoad, killDaemon, drainMachine, cancelDrain, hangDaemon, moveToFullMachine, addSecondPod,
		restoreSnapshot, growVolume, usePastState, deleteByForce, markOutOfService,
		enableFailover, cutOffAndReturn, stopLogNodes, func(l *ledger) { killMachine(l, machines) },
	} {
		step(l)
		l.check("acked.*")
	}
	checkNothingIsLeft(lab)
}

// ledger numbers commits. Two writers would give one number to two clients.
type ledger struct {
	lab     shell
	clients int
	pod     string // the UID of the pod to which the newest client talks
	machine string // of that pod
}

// connect waits for a new pod, and starts a client on its machine, which thus shares its fate. The
// client goes on until its first error. connect returns after its first commit.
func (l *ledger) connect() {
	l.lab.t.Helper()
	l.lab.await(fmt.Sprintf(`[ "$(db metadata.uid)" != %q ]; pg_isready -h "$(db status.podIP | grep .)"`, l.pod))
	pod := strings.Fields(l.lab.run("db 'metadata.uid} {.spec.nodeName} {.status.podIP'"))
	l.pod, l.machine = pod[0], pod[1]
	l.clients++
	l.lab.serve(l.file(), fmt.Sprintf(`exec nsenter --net=/run/netns/%s psql -h %s -XAtq >%s <<<"insert into ledger
		select coalesce(max(n), 0) + 1, '%[3]s' from ledger returning * \watch 0.02"`, l.machine, pod[2], l.file()),
		syscall.SIGKILL)
	l.lab.await("grep -q . " + l.file())
}

// file has the commits that the newest client has seen acknowledged.
func (l *ledger) file() string { return fmt.Sprint("acked.", l.clients) }

// advance waits for more commits of the newest client.
func (l *ledger) advance() {
	l.lab.t.Helper()
	count := "$(grep -c . " + l.file() + ")"
	l.lab.await(fmt.Sprintf("[ %s -gt $((%s + 20)) ]", count, l.lab.run("echo "+count)))
}

// check compares the commits in some files with the database.
func (l *ledger) check(files string) {
	l.lab.t.Helper()
	l.advance()
	l.lab.prints("grep -h '|acked.[0-9]' "+files+` | sort >seen; sql 'select * from ledger' | sort >kept
		comm -23 seen kept | head`, "")
	l.lab.t.Log(l.lab.run("wc -l <seen"), "acknowledged commits are all there")
}

// replace runs a script that has the pod replaced, and reports the time to the first commit.
func (l *ledger) replace(what, script string) {
	l.lab.t.Helper()
	l.lab.run("machine=" + l.machine + "\n" + script)
	began := time.Now()
	l.lab.await(fmt.Sprintf(`[ "$(db metadata.uid | grep .)" != %q ]`, l.pod))
	replaced := time.Now()
	l.connect()
	l.lab.t.Logf("%s: a new pod after %.1f s, and its first commit %.1f s later", what,
		replaced.Sub(began).Seconds(), time.Since(replaced).Seconds())
	steps := l.lab.run(`kubectl -n btrlog-csi logs $(kubectl -n btrlog-csi get pods -o name \
			-l btrlog/volume-daemon --field-selector spec.nodeName=` + l.machine + `)
		kubectl -n shop logs db-0 | sed -n '/starting P\|redo\|checkpoint\|ready/p'`)
	l.lab.t.Logf("the pod was seen at %s\n%s", replaced.UTC().Format("15:04:05.000"), steps)
}

// underLoad runs work beside pgbench, which must not fail.
func (l *ledger) underLoad(work func()) {
	l.lab.t.Helper()
	l.lab.run("rm -f done failed ended")
	l.lab.serve("pgbench", `host=$(db status.podIP)
		until [ -e done ]; do pgbench -h $host -n -c 2 -T 2 >/dev/null || touch failed; done
		touch ended`, syscall.SIGKILL)
	l.advance()
	work()
	l.advance()
	l.lab.run("touch done")
	l.lab.await("[ -e ended ]")
	l.lab.run("[ ! -e failed ]")
}

// checkDatabaseIsConfined looks at the pod from within.
func checkDatabaseIsConfined(lab shell) {
	mounts := lab.run("kubectl -n shop exec db-0 -- cat /proc/mounts")
	if strings.Count(mounts, "fuse") != 1 || !strings.Contains(mounts, " /data fuse") {
		lab.t.Fatalf("the pod should see one volume:\n%s", mounts)
	}
	lab.prints("kubectl -n shop exec db-0 -- sh -c 'echo /data/* /run/*btrlog*'", "/data/postgres /run/*btrlog*")
	lab.run(`echo '{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "shared"}, "spec": {
		"storageClassName": "btrlog", "accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}
		}}' | kubectl -n shop create -f -`)
	lab.await("kubectl -n shop get events | grep 'a volume has one writer'")
	lab.run("kubectl -n shop delete pvc shared")
}

func upgradeUnderLoad(l *ledger) {
	const driver = "kubectl -n btrlog-csi get pods -l '!btrlog/volume-daemon' -o jsonpath="
	l.underLoad(func() {
		l.lab.run("sed -i 's/^image:/&\\n  tag: next/' values.yaml; " + upgrade + `
			kubectl -n btrlog-csi rollout status --timeout 5m daemonset/btrlog-plugin deploy/btrlog-controller`)
		l.lab.await(`[ "$(` + driver + `'{.items[*].spec.containers[0].image}' | grep -o :next | wc -l)" = 4 ]`)
	})
	l.lab.prints("db 'metadata.uid} {..restartCount'", l.pod+" 0")
}

func growVolume(l *ledger) {
	l.lab.run(block(l.lab.t, volumesGuide, "Growing a volume", "sh"))
	l.lab.await("kubectl -n shop get pvc data-db-0 -o jsonpath='{.status.capacity.storage}' | grep -x 20Gi")
	l.lab.await("kubectl get --raw /api/v1/nodes/" + l.machine + "/proxy/metrics >metrics\n" +
		"grep '^kubelet_volume_stats_capacity_bytes.*data-db-0.* 2.147483648e+10$' metrics")
}

// addSecondPod asks for the volume on another machine. Its daemon must go when that pod is deleted.
func addSecondPod(l *ledger) {
	const daemons = "$(kubectl -n btrlog-csi get pods -l btrlog/volume-daemon -o name | wc -l)"
	l.lab.run("kubectl cordon " + l.machine + "; sed 's/db$/second/; s/app: db/app: second/' postgres.yaml |" + `
		sed '/volumeClaimTemplates/,$d' >second.yaml
		echo '      volumes: [{name: data, persistentVolumeClaim: {claimName: data-db-0}}]' >>second.yaml
		kubectl -n shop apply -f second.yaml`)
	l.lab.await("kubectl -n shop get events | grep 'second-0.*waiting.*pod shop/db-0 on " + l.machine + "'")
	l.advance()
	l.lab.run("kubectl -n shop delete statefulset second; kubectl uncordon " + l.machine)
	l.lab.await("[ " + daemons + " = 1 ]")
	l.lab.await("kubectl -n btrlog-csi logs -l app.kubernetes.io/name=btrlog-csi-plugin -c plugin --tail -1 >said\n" +
		"grep 'second-0 was deleted' said")
}

func restoreSnapshot(l *ledger) {
	l.underLoad(func() {
		l.lab.run("cat acked.* >before\n" + block(l.lab.t, volumesGuide, "Snapshots and clones", "sh"))
	})
	const claimed = "kubectl -n shop get pvc data-db-0 -o jsonpath='{.spec.volumeName}'"
	original := l.lab.run(claimed)
	remove, restore, _ := strings.Cut(block(l.lab.t, volumesGuide, "Restoring a snapshot", "sh"), "pvc data-db-0\n")
	l.lab.run(remove + "pvc data-db-0; kubectl wait --for delete --timeout 5m pv/" + original)
	l.replace("the snapshot is restored", "rm acked.*; mv before acked.before\n"+restore)
	l.lab.run("pg_amcheck -h $(db status.podIP) --install-missing --heapallindexed postgres")
	l.lab.prints(`sql 'select (select sum(abalance) from pgbench_accounts) - sum(delta) from pgbench_history'`, "0")
}

func usePastState(l *ledger) {
	l.lab.run("time=$(date -u +%FT%TZ)\n" + block(l.lab.t, volumesGuide, "An existing log as a volume", "sh"))
	l.lab.run(`sed 's/claimName: data-db-0/claimName: undo/' second.yaml | kubectl -n shop apply -f -
		kubectl -n shop rollout status statefulset/second --timeout 5m
		[ "$(kubectl -n shop exec second-0 -- psql -U postgres -Atc 'select count(*) from ledger')" -gt 100 ]
		kubectl -n shop delete statefulset/second pvc/undo pv/undo; admin log delete --yes volumes.undo`)
}

// checkNothingIsLeft deletes the database. A dead machine's daemon goes with that machine.
func checkNothingIsLeft(lab shell) {
	lab.run(`kubectl delete node $(kubectl get nodes | awk '$2 == "NotReady" { print $1 }')
		kubectl -n shop delete statefulset/db volumesnapshot/monday pvc/data-db-0 --timeout 5m`)
	lab.await(`[ -z "$(kubectl get pv,volumesnapshotcontents -o name | sed -n '/pvc-\|snapcontent/p')" ]`)
	lab.await(`[ -z "$(kubectl -n btrlog-csi get pods -l btrlog/volume-daemon -o name)" ]`)
	lab.await(`admin log list >logs; ! grep volumes logs`)
}
