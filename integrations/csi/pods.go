package csi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// dirPlaceholder stands for a publication's directory in the template of a daemon's pod.
	dirPlaceholder = "{directory}"
	// daemonLabel marks the daemons' pods.
	daemonLabel = "btrlog/volume-daemon"
	podPrefix   = "btrlog-volume-"
)

// pods runs each daemon as a pod of its own.
type pods struct {
	api       *apiServer
	template  []byte
	namespace string
	machine   string
	logger    *slog.Logger
}

// resource has the fields that the plugin reads.
type resource struct {
	Metadata struct{ Name, Namespace, UID, DeletionTimestamp string }
	Status   struct {
		Phase, Reason, Message string
		ContainerStatuses      []struct {
			State struct {
				Waiting, Terminated struct{ Reason, Message string }
			}
		}
	}
}

// InPods is for a plugin that runs in a pod of the given machine. The template is the JSON of a
// pod, in the namespace that it names. Each "{directory}" in it becomes the directory that the pod
// must mount and pass to [RunDaemon].
func InPods(template []byte, machine string, logger *slog.Logger) (Daemons, error) {
	var parsed resource
	if err := json.Unmarshal(template, &parsed); err != nil {
		return nil, fmt.Errorf("the template of the daemons' pods: %w", err)
	}
	if parsed.Metadata.Namespace == "" || !bytes.Contains(template, []byte(dirPlaceholder)) {
		return nil, fmt.Errorf("the template of the daemons' pods must have a namespace, and %s", dirPlaceholder)
	}
	api, err := findAPIServer()
	if err != nil {
		return nil, err
	}
	namespace := parsed.Metadata.Namespace
	return &pods{api: api, template: template, namespace: namespace, machine: machine, logger: logger}, nil
}

func (d *pods) pathOf(id string) string { return podsIn(d.namespace) + "/" + podPrefix + id }

// part returns the object under a key, which it adds if need be.
func part(o object, key string) object {
	if _, ok := o[key].(object); !ok {
		o[key] = object{}
	}
	return o[key].(object)
}

func (d *pods) start(ctx context.Context, p *publication) error {
	return d.create(ctx, p, func(object) {})
}

// squeezeIn replaces a pod that the kubelet has refused for lack of room with one that asks for
// none. The scheduler has placed the database without knowing of its daemon, and would not move it.
func (d *pods) squeezeIn(ctx context.Context, p *publication) error {
	// Both pods have one name, and create takes a conflict for success. So the refused one goes
	// first.
	if err := d.removePod(ctx, p.id()); err != nil {
		return err
	}
	d.tell(ctx, p, event{
		warning: true,
		reason:  "VolumeUnreserved",
		message: "the machine has no room for its daemon's requests, so the daemon runs without them",
	})

	return d.create(ctx, p, func(spec object) {
		containers, _ := spec["containers"].([]any)
		for _, c := range containers {
			container, _ := c.(object)
			delete(container, "resources")
		}
	})
}

func (d *pods) create(ctx context.Context, p *publication, adjust func(spec object)) error {
	var machine resource
	if err := d.api.do(ctx, http.MethodGet, "nodes/"+url.PathEscape(d.machine), nil, &machine); err != nil {
		return err
	}
	quoted, _ := json.Marshal(p.dir) // a string always encodes
	var pod object
	text := bytes.ReplaceAll(d.template, []byte(dirPlaceholder), bytes.Trim(quoted, `"`))
	if err := json.Unmarshal(text, &pod); err != nil {
		return err
	}
	metadata := part(pod, "metadata")
	metadata["name"] = podPrefix + p.id()
	// A drain refuses a pod that has no controller. This one also removes it with its machine.
	metadata["ownerReferences"] = []object{
		{"apiVersion": "v1", "kind": "Node", "name": d.machine, "uid": machine.Metadata.UID, "controller": true},
	}
	part(metadata, "labels")[daemonLabel] = "true"
	part(metadata, "annotations")["btrlog/volume"] = p.Volume
	part(metadata, "annotations")["btrlog/pod"] = p.Pod.Namespace + "/" + p.Pod.Name
	part(pod, "spec")["nodeName"] = d.machine
	adjust(part(pod, "spec"))
	return unless(d.api.do(ctx, http.MethodPost, podsIn(d.namespace), pod, nil), http.StatusConflict)
}

func (d *pods) whyNotStarted(ctx context.Context, p *publication) (string, error) {
	var pod resource
	what := fmt.Sprintf("its daemon's pod %s/%s%s", d.namespace, podPrefix, p.id())
	err := d.api.do(ctx, http.MethodGet, d.pathOf(p.id()), nil, &pod)
	if err != nil && unless(err, http.StatusNotFound) == nil {
		return "", status.Errorf(codes.Internal, "%s was deleted", what)
	}
	if err != nil {
		return fmt.Sprintf("%s cannot be read: %v", what, err), nil
	}
	if pod.Status.Reason == "OutOfmemory" || pod.Status.Reason == "OutOfcpu" {
		return what + " has not started yet", d.squeezeIn(ctx, p)
	}

	why := pod.Status.Message
	for _, c := range pod.Status.ContainerStatuses {
		why = cmp.Or(c.State.Terminated.Message, c.State.Waiting.Message, c.State.Waiting.Reason, why)
	}
	if (pod.Status.Phase == "Failed" || pod.Status.Phase == "Succeeded") && !p.has(reportFile) {
		return "", status.Errorf(codes.Internal, "%s has ended: %s", what, why)
	}
	return strings.TrimSuffix(what+" has not started yet: "+why, ": "), nil
}

// remove does not leave the kill to the kubelet, which sits out the whole grace of an evicted pod.
func (d *pods) remove(ctx context.Context, p *publication) error {
	// The daemon's id is one of the machine's, and the plugin may see only its own container's.
	if _, r, err := p.daemon(); err == nil {
		command, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", r.Process))
		if bytes.Contains(command, []byte(p.dir)) {
			_ = p.killDaemon() // the kubelet may still succeed
		}
	}
	return d.removePod(ctx, p.id())
}

// removePod gives no time for SIGTERM, which a daemon ignores.
func (d *pods) removePod(ctx context.Context, id string) error {
	options := object{"gracePeriodSeconds": 0}
	return unless(d.api.do(ctx, http.MethodDelete, d.pathOf(id), options, nil), http.StatusNotFound)
}

// sweep lists the pods before it looks for their directories, which exist before them.
func (d *pods) sweep(ctx context.Context, root string) error {
	query := url.Values{
		"labelSelector":   {daemonLabel},
		"fieldSelector":   {"spec.nodeName=" + d.machine},
		"resourceVersion": {"0"}, // from the API server's cache
	}
	var list struct{ Items []resource }
	err := d.api.do(ctx, http.MethodGet, podsIn(d.namespace)+"?"+query.Encode(), nil, &list)
	for _, pod := range list.Items {
		if id, ours := strings.CutPrefix(pod.Metadata.Name, podPrefix); ours && !exists(filepath.Join(root, id)) {
			err = errors.Join(err, d.removePod(ctx, id))
		}
	}
	return err
}

func (d *pods) tell(ctx context.Context, p *publication, e event) {
	if p.Pod.Name == "" {
		return
	}
	name, _, _ := strings.Cut(p.Volume, "/")
	e.message = "volume " + name + ": " + e.message
	// An event must not hold up the start or the replacement that it is about.
	go func() {
		if err := d.api.record(context.WithoutCancel(ctx), p.Pod, d.machine, e); err != nil {
			d.logger.Warn("cannot record an event", "pod", p.Pod.Name, "event", e.message, "error", err)
		}
	}()
}

// user waits only briefly, because the volume may become ready meanwhile.
func (d *pods) user(ctx context.Context, p *publication) userState {
	if p.Pod.UID == "" {
		return userLives
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var user resource
	err := d.api.do(ctx, http.MethodGet, p.Pod.path(), nil, &user)
	switch {
	case unless(err, http.StatusNotFound) != nil:
		return userLives
	case err != nil, user.Metadata.UID != p.Pod.UID:
		return userIsGone
	case user.Metadata.DeletionTimestamp != "":
		return userEnds
	}
	return userLives
}

// replaceUser gives the database no time to shut down, because it has no files any more.
func (d *pods) replaceUser(ctx context.Context, p *publication) error {
	if p.Pod.UID == "" {
		return nil
	}
	return d.api.deletePod(ctx, p.Pod, time.Second)
}
