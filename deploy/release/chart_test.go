package main

import (
	"cmp"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

// freePorts returns ports that were free a moment ago.
func freePorts(t *testing.T, n int) (ports []int) {
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		check(t, err)
		defer l.Close()
		ports = append(ports, l.Addr().(*net.TCPAddr).Port)
	}
	return ports
}

// chartLab returns a directory with the values of docs/KUBERNETES.md.
func chartLab(t *testing.T) shell {
	dir := t.TempDir()
	check(t, os.WriteFile(filepath.Join(dir, "values.yaml"),
		[]byte(block(t, "docs/KUBERNETES.md", "Installing", "yaml")), 0o644))
	return shell{t: t, dir: dir, setup: "export HOME=$PWD KUBECONFIG=$PWD/kubeconfig PATH=$PWD/bin:$PATH"}
}

func TestChartRefusesBadValues(t *testing.T) {
	lab := chartLab(t)
	chart := must(filepath.Abs("../helm/btrlog"))
	lab.run("helm lint --strict -f values.yaml " + chart)
	lab.refuses("helm template btrlog "+chart, "store")
	for flags, reason := range map[string]string{
		"--set shard=2":                                                 "'shard' not allowed",
		"--set store=bucket":                                            "does not match pattern",
		"--set shards=17":                                               "raise udpPorts",
		"--set csi.failoverAfter=4s":                                    "must be at least 5s",
		"--set csi.enabled=true,csi.namespace=default":                  "must not be the nodes' namespace",
		"--set csi.enabled=true,storage.className=btrlog":               "cannot keep their own data",
		"--set csi.classes[0].parameters.keep=1h,csi.classes[0].name=a": "'keep' not allowed",
		"--set zones[1].name=a":                                         `two entries of zones have the name "a"`,
		"--set zones[1].name=" + strings.Repeat("x", 46):                "more than 52 characters",
	} {
		lab.refuses("helm template btrlog -f values.yaml "+chart+" "+flags, reason)
	}
	const class = " --set csi.enabled=true,csi.classes[0].name=a,csi.classes[0].secret=s," +
		"csi.classes[0].parameters.pageCache=writes"
	lab.refuses("helm template btrlog -f values.yaml "+chart+class+",csi.classes[0].parameters.syncWrites=true",
		"cannot have both")
}

func TestChartOptions(t *testing.T) {
	lab := chartLab(t)
	const azure = ` --set 'serviceAccount.annotations.azure\.workload\.identity/client-id=id'`
	const monitor, label = "--set podMonitor.enabled=true", `azure.workload.identity/use: "true"`
	const volumes = "--set csi.enabled=true"
	for _, c := range []struct {
		flags, text string
		times       int
	}{
		{"", "PodMonitor", 0},
		{monitor, "kind: PodMonitor", 1},
		{monitor, "serverName: logs.prod.svc", 1},
		{monitor, "name: logs-monitor-credentials", 3},
		{monitor, `targetLabel: job, replacement: "btrlog/prod/logs"`, 1},
		{monitor + ",podMonitor.labels.release=stack", "release: stack", 1},
		{monitor + ",credentials.insecure=true", "https", 0},
		{"--kube-version 1.27.0", "unhealthyPodEvictionPolicy: IfHealthyBudget", 1},
		{"--set unhealthyPodEvictionPolicy=AlwaysAllow", "unhealthyPodEvictionPolicy: AlwaysAllow", 1},
		{"--kube-version 1.26.0", "unhealthyPodEvictionPolicy", 0},
		{"", "csi", 0},
		{volumes, "kind: StorageClass", 1},
		{volumes, "snapshotter", 0},
		{volumes, "-failover", 0},
		{volumes + ",csi.failoverAfter=1m30s", "--after=1m30s", 1},
		{volumes, `\"terminationGracePeriodSeconds\":3153600000`, 1},
		{volumes + ",credentials.insecure=true", "secret-name", 0},
		{volumes + ",csi.classes[0].name=a,csi.classes[0].secret='$\\{pvc.namespace\\}' -a snapshot.storage.k8s.io/v1",
			`-secret-name: "${volumesnapshot.namespace}"`, 2},
		{"", label, 0},
		{azure, label, 3},
		{azure + ` --set-string 'podLabels.azure\.workload\.identity/use=true'`, label, 3},
	} {
		out := lab.run("helm template logs -n prod -f values.yaml " + must(filepath.Abs("../helm/btrlog")) + " " +
			c.flags)
		if n := strings.Count(out, c.text); n != c.times {
			t.Errorf("with %q, %q appears %d times, want %d", c.flags, c.text, n, c.times)
		}
	}
}

// controlPlane starts Kubernetes at an address, without kubelets, and returns the test's own
// kubelet. The port 0 means any, and each further controller follows a comma.
func controlPlane(lab shell, address string, port int, moreControllers string) *kubelet {
	ports, token := freePorts(lab.t, 3), rand.Text()
	ports[2] = cmp.Or(port, ports[2])
	lab.setup += fmt.Sprintf("\nETCD=http://127.0.0.1:%d PEER=http://127.0.0.1:%d API=%s PORT=%d TOKEN=%s",
		ports[0], ports[1], address, ports[2], token)
	lab.run(`openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:$API \
			-keyout api.key -out api.crt
		echo "$TOKEN,admin,admin,system:masters" >tokens
		kubectl config set-cluster test --server https://$API:$PORT --certificate-authority api.crt --embed-certs
		kubectl config set-credentials admin --token $TOKEN
		kubectl config set-context test --cluster test --user admin --namespace btrlog
		kubectl config use-context test`)
	lab.serve("etcd", `exec etcd --data-dir etcd --listen-client-urls $ETCD --advertise-client-urls $ETCD \
		--listen-peer-urls $PEER --initial-advertise-peer-urls $PEER --initial-cluster default=$PEER`, syscall.SIGKILL)
	lab.await("(: </dev/tcp/127.0.0.1/${ETCD##*:})")
	// Without kubelets, no machine would ever lose the taint "not ready".
	lab.serve("kube-apiserver", `exec kube-apiserver --etcd-servers $ETCD --bind-address $API --secure-port $PORT \
		--advertise-address $API --endpoint-reconciler-type none --service-cluster-ip-range 10.96.0.0/24 \
		--tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file tokens --authorization-mode RBAC \
		--kubelet-preferred-address-types InternalIP --allow-privileged \
		--service-account-issuer https://test --service-account-key-file api.key \
		--service-account-signing-key-file api.key --disable-admission-plugins TaintNodesByCondition`, syscall.SIGKILL)
	lab.await("kubectl get --raw /readyz")
	const common = " --kubeconfig kubeconfig --leader-elect=false --secure-port 0"
	lab.serve("kube-scheduler", "exec kube-scheduler"+common, syscall.SIGKILL)
	lab.serve("kube-controller-manager", "exec kube-controller-manager"+common+" --controllers statefulset,disruption,"+
		"deployment,replicaset,persistentvolume-binder,pvc-protection,serviceaccount,garbagecollector,endpointslice"+
		moreControllers+" --flex-volume-plugin-dir plugins --root-ca-file api.crt", syscall.SIGKILL)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(read(lab.t, lab.dir, "api.crt"))
	return &kubelet{
		lab: lab, api: fmt.Sprintf("https://%s:%d/api/v1/namespaces/btrlog", address, ports[2]), token: token,
		client: &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}},
	}
}

// addMachines registers four machines with two local volumes each, and a volume for the store.
const addMachines = `{
echo '{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: local-nvme},
  provisioner: kubernetes.io/no-provisioner, volumeBindingMode: WaitForFirstConsumer}'
for m in a1 b1 c1 c2; do
  echo "---
{apiVersion: v1, kind: Node, status: {allocatable: {cpu: 16, memory: 64Gi, pods: 10}},
  metadata: {name: $m, labels: {kubernetes.io/hostname: $m, topology.kubernetes.io/zone: eu-west-1${m::1}}}}"
  for v in $m-0 $m-1; do
    mkdir -p volumes/$v/lost+found
    echo "---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: $v}, spec: {storageClassName: local-nvme,
  capacity: {storage: 100Gi}, accessModes: [ReadWriteOnce], local: {path: $PWD/volumes/$v},
  nodeAffinity: {required: {nodeSelectorTerms: [
    {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [$m]}]}]}}}}"
  done
done
mkdir volumes/store
echo "---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: store},
  spec: {capacity: {storage: 1Ti}, accessModes: [ReadWriteMany], hostPath: {path: $PWD/volumes/store}}}"
} | sed '1i ---' | kubectl create -f -`

const claimStore = `echo '---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: store},
  spec: {accessModes: [ReadWriteMany], resources: {requests: {storage: 1Ti}}}}' | kubectl create -f -`

// testValues replaces the bucket by a shared volume.
const testValues = `sed -i 's|^store: .*|store: file:///store|' values.yaml; cat >>values.yaml <<END
port: %d
acceptUnsafe: [tmpfs]
extraArgs: [--segment-file=20MiB]
extraVolumes: [{name: store, persistentVolumeClaim: {claimName: store}}]
extraVolumeMounts: [{name: store, mountPath: /store}]
END`

// unpackRelease unpacks the chart and the image with standard tools.
func unpackRelease(lab shell, k *kubelet) {
	source := checkout(lab.t, "")
	source.run(makeRelease + "; mv dist " + lab.dir)
	lab.run(`mkdir -p deploy/helm bin; tar -C deploy/helm -xf dist/*.tgz
		skopeo --insecure-policy copy oci-archive:$(echo dist/*_image.tar) oci:image:btrlog
		umoci raw unpack --rootless --image image:btrlog system
		mkdir system/{proc,dev}; touch system/etc/hosts
		cp system/usr/bin/btrlog bin; test -s system/etc/ssl/certs/ca-certificates.crt`)
	var image oci.Image
	check(lab.t, json.Unmarshal([]byte(lab.run("skopeo inspect --config oci:image:btrlog")), &image))
	if image.Config.User != "65532:65532" {
		lab.t.Errorf("the image runs as %q", image.Config.User)
	}
	k.image, k.root = image.Config, filepath.Join(lab.dir, "system")
}

const upgrade = "helm upgrade btrlog deploy/helm/btrlog -f values.yaml "

// pods returns a command that prints the given fields of all nodes' pods, one pod to a line.
func pods(fields string) string {
	return `kubectl get pods -l btrlog/set -o jsonpath='{range .items[*]}` + fields + `{"\n"}{end}'`
}

func awaitReady(lab shell, n int) {
	lab.t.Helper()
	lab.await(fmt.Sprintf(`[ "$(%s | grep -cx True)" = %d ]`,
		pods(`{.metadata.deletionTimestamp}{.status.conditions[?(@.type=="Ready")].status}`), n))
}

// TestChart follows docs/KUBERNETES.md on a real control plane.
func TestChart(t *testing.T) {
	lab := chartLab(t)
	lab.setup += "\n" + kubectlExec
	k := controlPlane(lab, "127.0.0.1", 0, "")
	unpackRelease(lab, k)
	port := freePorts(t, 1)[0]
	lab.run(addMachines + "\n" + fmt.Sprintf(testValues, port))
	lab.run(block(t, "docs/KUBERNETES.md", "Installing", "sh") + claimStore)
	k.start()
	awaitReady(lab, 3)
	lab.prints(pods("{.metadata.name} {.spec.nodeName} {.status.qosClass}")+" | sed 's/c[12]/c/'",
		"btrlog-a-0 a1 Guaranteed\nbtrlog-b-0 b1 Guaranteed\nbtrlog-c-0 c Guaranteed")
	lab.refuses("kubectl run unrestricted --image btrlog", `violates PodSecurity "restricted`)

	admin := lab
	admin.prefix = []string{"bwrap", "--die-with-parent", "--dev-bind", "/", "/", "--bind", "hosts", "/etc/hosts"}
	admin.setup += fmt.Sprintf("\nexport BTRLOG_CREDENTIALS=btrlog-ca/admin BTRLOG_NODES=%s:%d", service, port)
	admin.await("btrlog cluster status --check")
	admin.run(`btrlog nodes --json >nodes; grep '"btrlog-a-0"' nodes | grep '"eu-west-1a"'`)
	admin.run(`btrlog cluster status --json | grep '"host": *"a1"'`)
	admin.refuses("BTRLOG_CREDENTIALS= btrlog log list", "credentials")
	lab.run("kubectl -n btrlog exec btrlog-a-0 -- btrlog cluster status")
	// Prometheus checks the name in a node's certificate.
	lab.run("openssl x509 -in btrlog-ca/nodes/btrlog-a-0/tls.crt -noout -checkhost " + service + " | grep 'does match'")
	lab = addAdminPod(lab)
	checkUpgrade(lab, admin)
	checkReplacement(lab)
	checkScaling(lab)
	checkGatewayPods(lab)
	checkMirrorPods(lab)

	lab.await(`[ "$(kubectl get pdb btrlog -o jsonpath='{.status.disruptionsAllowed}')" = 1 ]`)
	lab.prints("kubectl get pdb btrlog -o jsonpath='{.spec.unhealthyPodEvictionPolicy}'", "IfHealthyBudget")
	const evict = `evict() { echo '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "'$1'"}}' |
		kubectl create --raw /api/v1/namespaces/btrlog/pods/$1/eviction -f -; }; `
	lab.refuses(evict+"kubectl cordon a1; evict btrlog-a-0; evict btrlog-b-0",
		"would violate the pod's disruption budget")
	lab.run("kubectl get pod btrlog-b-0 -o jsonpath='{.metadata.deletionTimestamp}' | cmp - /dev/null")

	lab.run("helm uninstall btrlog")
	lab.await(`[ -z "$(kubectl get pods -o name)" ]`)
	lab.prints("kubectl get pvc -o name | grep -c data-btrlog-.-0", "3")
	checkOptions(lab)
}

// addAdminPod adds the admin pod, and returns a shell that has the function "admin".
func addAdminPod(lab shell) shell {
	commands := block(lab.t, "docs/KUBERNETES.md", "Running commands", "sh")
	lab.run(commands)
	lab.setup += "\n" + regexp.MustCompile(`admin\(\).*`).FindString(commands)
	lab.prints("admin log cat --lines hello", "first")
	return lab
}

// checkUpgrade upgrades the release and rolls its pods while a writer appends.
func checkUpgrade(lab, admin shell) {
	advance, stop := load(admin)
	advance()
	before := lab.run(pods("{.metadata.uid}"))
	lab.run("printf 'replaceAfter: 30m\nshards: 2\n' >>values.yaml")
	helm, roll, _ := strings.Cut(block(lab.t, "docs/KUBERNETES.md", "Upgrading", "sh"), "\n")
	lab.run(helm + " | grep 'restarted no node'")
	lab.await(`[ "$(kubectl get statefulsets -o jsonpath='{..status.observedGeneration}')" = '2 2 2' ]`)
	advance()
	lab.prints(pods("{.metadata.uid}{.metadata.deletionTimestamp}"), before)
	admin.run(strings.TrimSpace(roll) + " --wait 2m")
	awaitReady(lab, 3)
	lab.prints(pods("{.spec.containers[0].args}")+" | grep -c -e --shards=2", "3")
	advance()

	lab.run("sed -i 's/^replaceAfter: 30m/replaceAfter: 31m/' values.yaml\n" +
		block(lab.t, "docs/KUBERNETES.md", "With kubectl alone", "sh"))
	lab.prints(pods("{.spec.containers[0].env}")+" | grep -c 31m", "3")
	advance()
	stop()
}

// checkReplacement replaces a lost machine, and renews the Secrets.
func checkReplacement(lab shell) {
	const volume = "kubectl get pvc data-btrlog-c-0 -o jsonpath='{.spec.volumeName}'"
	lost := lab.run(volume)
	lab.run(block(lab.t, "docs/KUBERNETES.md", "Replacing a lost machine", "sh"))
	if lab.run(volume) == lost {
		lab.t.Fatalf("the node still has the volume %s", lost)
	}
	lab.await("admin cluster status --check")

	const certificate = `kubectl get secret btrlog-a-0-credentials -o jsonpath='{.data.tls\.crt}'`
	old := lab.run(certificate)
	lab.run(block(lab.t, "docs/KUBERNETES.md", "Renewing the certificates", "sh"))
	if lab.run(certificate) == old {
		lab.t.Fatal("the Secret still has the old certificate")
	}
}

// checkScaling adds nodes and removes them again.
func checkScaling(lab shell) {
	lab.run(`btrlog cert issue --node btrlog-c-1
		kubectl create secret generic btrlog-c-1-credentials --from-file btrlog-ca/nodes/btrlog-c-1`)
	lab.run(upgrade + "--set zones[0].replicas=2,zones[2].replicas=2")
	awaitReady(lab, 4)
	// Zone a has a free volume and free CPUs, but no second machine.
	lab.await("kubectl get pod btrlog-a-1 -o jsonpath='{.status.conditions}' | grep anti-affinity")
	lab.refuses(upgrade, "this would remove the node btrlog-a-1")
	lab.refuses(upgrade+"--set drained='{btrlog-a-1,btrlog-c-1}',zones[0].zone=x", "cannot leave the zone eu-west-1a")

	// A node that is gone but still active would get new logs, and one of a single replica could
	// not open.
	lab.run("admin cluster drain btrlog-c-1")
	lab.run(upgrade + "--set drained='{btrlog-a-1,btrlog-c-1}'")
	lab.await(`[ "$(kubectl get pods -l btrlog/set -o name | wc -l)" = 3 ]`)
	lab.run("admin cluster retire btrlog-c-1")
	lab.await("admin cluster status --check")
}

// checkOptions has the API server validate the parts of the templates that are off by default.
func checkOptions(lab shell) {
	// A client-side patch, as Helm 3 sends it, must keep the port that the probes name.
	for _, port := range []string{"4460", "4470"} {
		lab.run("helm template ports deploy/helm/btrlog -n btrlog -f values.yaml -s templates/statefulsets.yaml " +
			"--set zones[0].zone=none,zones[1].zone=none,zones[2].zone=none,port=" + port + " | kubectl apply -f -")
	}
	lab.prints(`kubectl get statefulset ports-a -o jsonpath='{..ports[?(@.name=="tcp")].containerPort}'`, "4470")

	// Gateways must reach each other, whichever clients are admitted.
	lab.prints("helm template peers deploy/helm/btrlog -n btrlog -f values.yaml -s templates/kafka.yaml "+
		"--set kafka.replicas=2 | sed -n '/^  ingress:/,/^---/p' | grep -c 'name: btrlog-kafka'", "1")

	lab.run(`helm template other deploy/helm/btrlog -n default -f values.yaml -f - <<END |
hostNetwork: true
credentials: {insecure: true}
storeSecret: keys
kafka: {replicas: 1, extraArgs: [--partitions=6]}
mirror:
  - {name: acme.dr, sourceNodes: ["[::1]:4460"], sourceSecret: east, logs: ["*"], delay: 1h, resources: {cpu: 1}}
  - {name: open, sourceNodes: ["north:4460"], sourceSecret: "", replicas: 1, extraArgs: [--interval=1s]}
storage: {budget: 90GiB}
image: {digest: sha256:` + strings.Repeat("0", 64) + `, pullSecrets: [registry]}
serviceAccount: {annotations: {eks.amazonaws.com/role-arn: role}}
networkPolicy: {from: [{ipBlock: {cidr: 10.0.0.0/8}}]}
extraEnv: [{name: GOGC, value: "300"}]
podLabels: {team: storage}
podAnnotations: {note: text}
nodeSelector: {disk: nvme}
tolerations: [{key: storage, operator: Exists}]
priorityClassName: high
END
		kubectl create -n default --dry-run=server --validate=strict -f -`)
}
