package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

const (
	// hub is the address of the DNS server and the object store.
	hub = "10.0.0.1"
	// apiService is that of the control plane. Pods expect it there, and no kube-proxy runs.
	apiService = "10.96.0.1"
	// machineControllers are those that need real kubelets.
	machineControllers = ",daemonset,node-lifecycle-controller,taint-eviction-controller,podgc,resourcequota," +
		"root-ca-cert-publisher,pv-protection"
)

// unpackImages unpacks the chart and the command, and makes the image that holds a pod's
// namespaces. That is the node's image, waiting to read its configuration from a pipe that nobody
// writes to.
const unpackImages = `mkdir -p deploy/helm bin extra; mkfifo extra/never
tar -C deploy/helm -xf $BTRLOG_PODS_DIR/dist/*.tgz; tar -C bin -xf $BTRLOG_PODS_DIR/dist/*.tar.gz btrlog
skopeo --insecure-policy --tmpdir . copy oci-archive:$(echo $BTRLOG_PODS_DIR/dist/*_image.tar) oci:pause:1
umoci insert --image pause:1 extra /pause
umoci config --image pause:1 --config.cmd={cert,show,--config=/pause/never}
tar -C pause -cf pause.tar .`

// startServices starts what a cloud would provide: Kubernetes, its DNS and a bucket.
func startServices(lab shell) {
	lab.run("ip link set lo up; echo 1 >/proc/sys/net/ipv4/ip_forward")
	lab.run("ip address add " + hub + " dev lo; ip address add " + apiService + " dev lo")
	controlPlane(lab, apiService, 443, machineControllers)
	lab.run(`printf 'cluster.local {\n kubernetes {\n kubeconfig kubeconfig test\n }\n}\n' >Corefile
		printf 'nameserver ` + hub + `\nsearch cluster.local\noptions ndots:5\n' >resolv.conf
		mount --bind resolv.conf /etc/resolv.conf; mkdir -p s3/my-bucket`)
	lab.serve("coredns", "exec coredns", syscall.SIGKILL)
	lab.serve("versitygw", "exec versitygw --quiet --access test --secret test --region eu-west-1 --port "+hub+
		":7070 posix s3", syscall.SIGKILL)
	lab.run(`echo '---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: local-nvme},
  provisioner: kubernetes.io/no-provisioner, volumeBindingMode: WaitForFirstConsumer}' | kubectl create -f -`)
}

// startMachine starts a machine with two local volumes, which belong to root as fresh disks do.
func startMachine(lab shell, number int, zone string) *exec.Cmd {
	lab.setup += fmt.Sprintf("\nn=%d m=%s1 zone=eu-west-1%[2]s", number, zone)
	lab.run(`ip netns add $m; ip link add $m type veth peer name eth0 netns $m
		ip address add 10.$n.0.1/24 dev $m; ip link set $m up; ip route add 10.$n.1.0/24 via 10.$n.0.2
		printf '%s\n' 'link set lo up' 'link set eth0 up' "address add 10.$n.0.2/24 dev eth0" \
			"route add default via 10.$n.0.1" | ip -n $m -batch -
		for v in 0 1; do
			mkdir -p $m/disk$v; mkdir -m 700 $m/disk$v/lost+found
			echo "---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: $m-$v}, spec: {storageClassName: local-nvme,
  capacity: {storage: 100Gi}, accessModes: [ReadWriteOnce], local: {path: /var/disk$v},
  nodeAffinity: {required: {nodeSelectorTerms: [
    {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [$m]}]}]}}}}"
		done | kubectl create -f -`)
	return lab.serve("machine "+zone,
		fmt.Sprintf("exec nsenter --net=/run/netns/$m %s/isolate $m $PWD/$m %[1]s/machine $n $zone",
			must(filepath.Abs("testdata"))), syscall.SIGKILL)
}

// podValues fits the values of docs/KUBERNETES.md to small machines and the test's bucket.
const podValues = `sed -i -e 's|^store: .*|&\&endpoint=http://` + hub + `:7070\&path-style=true|' \
	-e 's|registry.example.com|localhost|' -e 's|^storage:|&\n  budget: 1GiB|' values.yaml
printf 'storeSecret: bucket\nresources: {cpu: 1}\n' >>values.yaml`

func podLab(t *testing.T) shell {
	if os.Getenv("BTRLOG_PODS_DIR") == "" {
		t.Fatal(`this test would change the machine's settings; "make test-pods" runs it in namespaces`)
	}
	lab := chartLab(t)
	lab.run(unpackImages)
	return lab
}

// startCluster starts three machines, each with a real kubelet and containerd, and installs the
// nodes. It returns the machines by name.
func startCluster(lab shell) map[string]*exec.Cmd {
	t := lab.t
	startServices(lab)
	machines := map[string]*exec.Cmd{}
	for i, zone := range []string{"a", "b", "c"} {
		machines[zone+"1"] = startMachine(lab, i+1, zone)
	}
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := lab.try(`set +e; kubectl get nodes,pods -o wide; kubectl get events | tail -40
				kubectl logs --prefix --tail 20 -l app.kubernetes.io/instance=btrlog`)
			t.Log(out)
		}
	})
	lab.await("kubectl wait --timeout 0 --for condition=Ready node/{a,b,c}1")

	lab.run(podValues + "\n" + block(t, "docs/KUBERNETES.md", "Installing", "sh") +
		"kubectl create secret generic bucket --from-literal=AWS_{{ACCESS_KEY_ID,SECRET_ACCESS_KEY}=test," +
		"EC2_METADATA_DISABLED=true}")
	awaitReady(lab, 3)
	lab.await("kubectl -n btrlog exec btrlog-a-0 -- btrlog cluster status --check")
	return machines
}

// TestPods follows docs/KUBERNETES.md.
func TestPods(t *testing.T) {
	lab := podLab(t)
	startCluster(lab)
	lab = addAdminPod(lab)
	lab.run("admin doctor")
	checkConfinement(lab)
	checkDashboard(lab)

	admin := lab
	admin.setup += "\nexport BTRLOG_CREDENTIALS=btrlog-ca/admin BTRLOG_NODES=" + service + ":4460"
	checkUpgrade(lab, admin)
	checkReplacement(lab)
	// The kubelet swaps a link to update a Secret's files, and the node must notice that.
	lab.await(`serial() { openssl x509 -noout -serial "$@"; }
		address=$(kubectl get pod btrlog-a-0 -o jsonpath='{.status.podIP}')
		[ "$(openssl s_client -connect $address:4460 </dev/null | serial)" = \
			"$(serial -in btrlog-ca/nodes/btrlog-a-0/tls.crt)" ]`)
	lab.prints(pods("{..restartCount}"), "0\n0\n0")
}

// checkConfinement checks that the kernel applies what the chart asks for.
func checkConfinement(lab shell) {
	lab.prints(`cd /proc/$(pgrep -f '^/usr/bin/btrlog node --id=btrlog-a-0')
		awk '/^(Uid|CapBnd|NoNewPrivs|Seccomp):/ { print $1, $2 }' status
		awk '$2 == "/" { print substr($4, 1, 2) }' mounts
		cat root/sys/fs/cgroup/memory/memory.limit_in_bytes`,
		"Uid: 65532\nCapBnd: 0000000000000000\nNoNewPrivs: 1\nSeccomp: 2\nro\n1073741824")
}

// checkDashboard opens the URL in the admin pod's log.
func checkDashboard(lab shell) {
	lab.await("kubectl logs deploy/btrlog-admin | grep http://")
	lab.serve("port-forward", "exec kubectl -n btrlog port-forward deploy/btrlog-admin 4460", syscall.SIGKILL)
	lab.await(`curl -fsS "$(kubectl logs deploy/btrlog-admin | grep -o 'http://.*')" | grep -i '<title>'`)
}
