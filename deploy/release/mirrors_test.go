package main

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// oneMirror has the flags of Helm for the smallest entry of "mirror".
const oneMirror = "--set mirror[0].name=dr,mirror[0].sourceNodes[0]=east:4460,mirror[0].sourceSecret=east"

func TestChartMirrors(t *testing.T) {
	lab := chartLab(t)
	template := "helm template logs -n prod -f values.yaml " + must(filepath.Abs("../helm/btrlog")) + " "
	const second = ",mirror[1].sourceNodes[0]=north:4460,mirror[1].sourceSecret=north,mirror[1].name="
	const insecure = ",credentials.insecure=true"
	for _, flags := range []string{"--set podMonitor.enabled=true", "--set mirror=null"} {
		if strings.Contains(lab.run(template+flags), "mirror") {
			t.Errorf("with %q, the chart renders a part of a mirror", flags)
		}
	}
	// Each key continues oneMirror, and each value says how often some texts must appear.
	for flags, texts := range map[string]map[string]int{
		"": {
			"name: logs-mirror-dr\n": 1, "replicas: 2": 1, "--name=dr": 1, "--to-nodes=logs.prod.svc:4460": 1,
			`{name: "east"}`: 1, `{name: "logs-mirror-dr-credentials"}`: 1, "kind: NetworkPolicy": 2,
			"--logs": 0, "--delay": 0, "PodMonitor": 0,
		},
		",mirror[0].replicas=0":               {"replicas: 0": 1},
		",mirror[0].secret=own":               {`{name: "own"}`: 1, "logs-mirror-dr-credentials": 0},
		",mirror[0].delay=2d":                 {"--delay=2d": 1},
		",mirror[0].resources.cpu=1":          {`{"cpu":1,"memory":"512Mi"}`: 1},
		",'mirror[0].logs={shop,kafka-*}'":    {`"--logs=shop,kafka-*"`: 1},
		",mirror[0].sourceNodes[1]=e2:4460":   {`"--nodes=east:4460,e2:4460"`: 1},
		",mirror[0].sourceSecret=":            {"/etc/btrlog/source": 0, "/etc/btrlog/target": 2},
		insecure:                              {"--to-credentials=\n": 1, "/etc/btrlog/source": 2},
		insecure + ",mirror[0].sourceSecret=": {"projected": 0},
		",networkPolicy.enabled=false":        {"NetworkPolicy": 0},
		",podMonitor.enabled=true":            {"kind: PodMonitor": 2, `replacement: "mirrors/prod/logs"`: 1},
		" -s templates/networkpolicy.yaml":    {"app.kubernetes.io/name: btrlog-mirror": 1},
		second + "Acme.dr_2": {
			"kind: Deployment": 2, "name: logs-mirror-acme-dr-2\n": 1, "--name=Acme.dr_2": 1, "kind: NetworkPolicy": 2,
		},
	} {
		out := lab.run(template + oneMirror + flags)
		for text, times := range texts {
			if n := strings.Count(out, text); n != times {
				t.Errorf("with %q, %q appears %d times, want %d", flags, text, n, times)
			}
		}
	}
	for flags, reason := range map[string]string{
		",mirror[1].name=other":          "sourceNodes",
		",mirror[0].log=shop":            "'log' not allowed",
		",mirror[0].delay=0s":            "must be at least 1s",
		",mirror[0].sourceNodes[0]=east": "does not match pattern",
		second + "DR":                    "two mirrors would share the Deployment logs-mirror-dr",
		second + strings.Repeat("x", 52): "more than 63 characters",
	} {
		lab.refuses(template+oneMirror+flags, reason)
	}
}

// startSource starts a cluster of one node with the authority east-ca, and writes the log "shop".
// It returns a shell whose commands go to that cluster.
func startSource(place shell, address string) shell {
	place.run("btrlog cert init --ca east-ca; btrlog cert issue --ca east-ca --node e1; mkdir east-store")
	place.serve("the mirror's source", "exec btrlog node --id e1 --dir east-node --store file://$PWD/east-store "+
		"--credentials east-ca/nodes/e1 --accept-unsafe tmpfs --segment-file 20MiB --host-id east --listen "+address,
		syscall.SIGTERM)
	place.setup += "\nexport BTRLOG_CREDENTIALS=east-ca/admin BTRLOG_NODES=" + address
	place.await("btrlog log create --n 1 --qw 1 shop")
	place.run("echo tea | btrlog log append shop")
	return place
}

// checkMirrorPods adds a mirror, replaces its pods, and removes it again.
func checkMirrorPods(lab shell) {
	const mirrors = " -l app.kubernetes.io/name=btrlog-mirror"
	address := fmt.Sprint("127.0.0.1:", freePorts(lab.t, 1)[0])
	source := startSource(lab, address)
	lab.run(strings.ReplaceAll(block(lab.t, "docs/KUBERNETES.md", "Mirrors", "sh"), "east-1:4460", address))
	lab.await(`[ "$(kubectl get deploy btrlog-mirror-from-east -o jsonpath='{.status.readyReplicas}')" = 2 ]`)
	lab.await("admin log cat --lines shop | grep -x tea")

	source.run("btrlog cert issue --ca east-ca --client laptop --tenant acme")
	source.run("btrlog cert revoke --ca east-ca east-ca/clients/laptop")

	lab.run("kubectl delete pods" + mirrors)
	source.run("echo cake | btrlog log append shop")
	lab.await("admin log cat --lines shop | grep -x cake")

	lab.run("sed -i '/^mirror:/,+1d' values.yaml; " + upgrade)
	lab.await(`[ -z "$(kubectl get pods -o name` + mirrors + `)" ]`)
	lab.run("admin log delete --yes from-east")
}

// checkMirrorUnit runs a mirror with the example in btrlog.conf, in the file of a node. It leaves
// the unit running, so that the package's removal has to stop it.
func checkMirrorUnit(operator, n shell) {
	home := operator
	home.setup += "\ncd" // the directory of the release is read-only
	source := startSource(home, "10.0.0.100:4460")
	source.run(`btrlog cert issue --ca east-ca --client mirror --ops mirror --out /mnt/shared/mirror/east
		btrlog cert issue --ca ~/btrlog-ca --client mirror --ops admin \
			--out /mnt/shared/mirror/west`)
	n.prints("systemctl is-active btrlog-mirror || systemctl is-enabled btrlog-mirror || true", "inactive\ndisabled")
	n.run(`cp -r /mnt/shared/mirror /etc/btrlog; chgrp -R btrlog /etc/btrlog/mirror; chmod -R g+rX /etc/btrlog/mirror
		sed -i -E -e 's/^# ((context|mirror)\.[a-z.]+ = )/\1/' -e 's/= 10\.1\.0\.1:.*/= 10.0.0.100:4460/' \
			/etc/btrlog/btrlog.conf
		systemctl enable --now btrlog-mirror`)
	n.prints("systemd-analyze verify --man=no btrlog-mirror.service 2>&1", "")
	operator.await("btrlog log cat --lines shop | grep -x tea")
	n.await(`exec 3<>/dev/tcp/127.0.0.1/9460; printf 'GET /readyz HTTP/1.0\r\n\r\n' >&3; grep '200 OK' <&3`)
	n.prints("systemctl stop btrlog-mirror; systemctl show --property Result --value btrlog-mirror", "success")
	source.run("echo cake | btrlog log append shop")
	n.run("systemctl start btrlog-mirror")
	operator.await("btrlog log cat --lines shop | grep -x cake")
}
