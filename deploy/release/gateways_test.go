package main

// probeGateway defines "ready ADDRESS NAME CA", which checks a certificate and asks /readyz.
const probeGateway = `ready() {
	printf 'GET /readyz HTTP/1.0\r\n\r\n' |
		openssl s_client -quiet -verify_return_error -connect $1 -verify_hostname $2 -CAfile $3 | grep '200 OK'
}
`

// checkGatewayPods adds two gateways, and removes them again.
func checkGatewayPods(lab shell) {
	lab.run(block(lab.t, "docs/KUBERNETES.md", "Kafka gateways", "sh"))
	for _, pod := range []string{"btrlog-kafka-0", "btrlog-kafka-1"} {
		lab.await(probeGateway + "address=$(kubectl get pod " + pod + " -o jsonpath='{.status.podIP}')\n" +
			"ready ${address:?}:9093 " + pod + ".btrlog-kafka.btrlog.svc btrlog-ca/ca.crt")
		lab.await("admin log cat --lines kafka-catalog | grep -ac " + pod + ".btrlog-kafka.btrlog.svc")
	}
	lab.run("sed -i /^kafka:/d values.yaml; " + upgrade)
	lab.await(`[ -z "$(kubectl get pods -l app.kubernetes.io/name=btrlog-kafka -o name)" ]`)
}

// checkGatewayUnit runs a gateway beside the second node.
func checkGatewayUnit(operator, n shell) {
	operator.run("btrlog cert issue --ca ~/btrlog-ca --gateway k1=n2 --out /mnt/shared/k1")
	n.run(`cp -r /mnt/shared/k1 /etc/btrlog/kafka; chgrp -R btrlog /etc/btrlog/kafka; chmod -R g+rX /etc/btrlog/kafka
		printf 'kafka.%s\n' 'id = 1' 'listen = 10.0.0.2:9092' 'metrics = 10.0.0.2:9093' >>/etc/btrlog/btrlog.conf
		cp -r /etc/systemd/system/btrlog{,-kafka}.service.d; systemctl enable --now btrlog-kafka`)
	n.prints("systemd-analyze verify --man=no btrlog-kafka.service 2>&1", "")
	operator.await(probeGateway + "ready 10.0.0.2:9093 n2 ~/btrlog-ca/ca.crt")
	n.prints("systemctl stop btrlog-kafka; systemctl show --property Result --value btrlog-kafka", "success")
}
