package csi

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"
)

// The plugin makes a few plain requests to Kubernetes. Its client library would double the size of
// the one binary, which every volume's daemon loads too.

const (
	accountDir    = "/var/run/secrets/kubernetes.io/serviceaccount/"
	maxReplyBytes = 128 << 20
	// maxEventBytes is the longest message that Kubernetes takes for an event.
	maxEventBytes = 1024
)

// object is any part of a resource.
type object = map[string]any

// apiServer reaches Kubernetes as the service account of this pod.
type apiServer struct {
	url    string
	client *http.Client
}

func findAPIServer() (*apiServer, error) {
	host, port := os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT")
	if host == "" || port == "" {
		return nil, errors.New("this is no pod of Kubernetes, so it cannot reach the API server")
	}
	authority, err := os.ReadFile(accountDir + "ca.crt")
	if err != nil {
		return nil, fmt.Errorf("the pod has no service account: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(authority) {
		return nil, fmt.Errorf("%sca.crt has no certificate", accountDir)
	}
	// Without idle connections, no request waits on one that a partition has broken.
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	return &apiServer{
		url:    "https://" + net.JoinHostPort(host, port),
		client: &http.Client{Transport: transport, Timeout: requestTimeout},
	}, nil
}

// refusal is a reply that reports a failure.
type refusal struct {
	code    int
	Message string `json:"message"`
}

func (r *refusal) Error() string { return fmt.Sprintf("Kubernetes answers %d: %s", r.code, r.Message) }

// unless returns nil for a refusal with one of the codes.
func unless(err error, codes ...int) error {
	var r *refusal
	for _, code := range codes {
		if errors.As(err, &r) && r.code == code {
			return nil
		}
	}
	return err
}

// do sends a request to the core API. The body and the reply may be nil.
func (a *apiServer) do(ctx context.Context, method, path string, body, reply any) error {
	var content []byte
	var err error
	if body != nil {
		if content, err = json.Marshal(body); err != nil {
			return err
		}
	}
	token, err := os.ReadFile(accountDir + "token") // the kubelet renews it
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, method, a.url+"/api/v1/"+path, bytes.NewReader(content))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	request.Header.Set("Content-Type", "application/json")
	response, err := a.client.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }() // the decoder has seen any error
	decoder := json.NewDecoder(io.LimitReader(response.Body, maxReplyBytes))
	if response.StatusCode/100 != 2 {
		r := &refusal{code: response.StatusCode, Message: response.Status}
		_ = decoder.Decode(r) // otherwise the status is the message
		return r
	}
	if reply == nil {
		return nil
	}
	return decoder.Decode(reply)
}

func namespacePath(namespace string) string { return "namespaces/" + url.PathEscape(namespace) }

func podsIn(namespace string) string { return namespacePath(namespace) + "/pods" }

func (p pod) path() string { return podsIn(p.Namespace) + "/" + url.PathEscape(p.Name) }

// deletePod names the pod's UID, because its replacement may have the same name. Without a grace,
// Kubernetes does not wait for the pod's kubelet.
func (a *apiServer) deletePod(ctx context.Context, p pod, grace time.Duration) error {
	options := object{"gracePeriodSeconds": int(grace.Seconds()), "preconditions": object{"uid": p.UID}}
	return unless(a.do(ctx, http.MethodDelete, p.path(), options, nil), http.StatusNotFound, http.StatusConflict)
}

// record adds an event to a pod of the given machine.
func (a *apiServer) record(ctx context.Context, p pod, machine string, e event) error {
	kind := "Normal"
	if e.warning {
		kind = "Warning"
	}
	now := time.Now().UTC().Format(time.RFC3339)
	body := object{
		"metadata": object{"generateName": "btrlog-"},
		"involvedObject": object{
			"apiVersion": "v1", "kind": "Pod", "namespace": p.Namespace, "name": p.Name, "uid": p.UID,
		},
		"type":           kind,
		"reason":         e.reason,
		"message":        strings.ToValidUTF8(e.message[:min(len(e.message), maxEventBytes)], ""),
		"source":         object{"component": "btrlog-csi", "host": machine},
		"firstTimestamp": now,
		"lastTimestamp":  now,
		"count":          1,
	}
	return a.do(ctx, http.MethodPost, namespacePath(p.Namespace)+"/events", body, nil)
}
