package csi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"time"

	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/internal/base/retry"
)

const (
	// failoverEvery is how often a [Failover] looks for unreachable machines.
	failoverEvery = 5 * time.Second
	// warnEvery is how often it repeats a warning.
	warnEvery = time.Minute
)

// Failover deletes the pods of unreachable machines by force, so that Kubernetes replaces them. It
// takes only a pod that has a controller, and whose volumes are all this driver's and silent. The
// log then keeps such a pod from writing, even if it still runs.
//
// The nodes measure that silence, and do not count their own absence. So an outage of the nodes
// deletes no pod. Any number of Failovers may run at once.
type Failover struct {
	Cluster
	// Name is the driver's name in Kubernetes. Empty means DefaultName.
	Name string
	// After is the silence that each of a pod's volumes must have. It is at least
	// [mount.TakeoverAfter].
	After time.Duration
	// Logger receives the pods that are deleted or spared. Nil means slog.Default().
	Logger *slog.Logger
}

// failover is a running Failover.
type failover struct {
	Failover
	api      *apiServer
	warnedAt map[string]time.Time // by subject
}

// Run must be called in a pod. It returns nil when ctx ends. During a look at a volume, its
// credentials lie in [os.TempDir].
func (cfg Failover) Run(ctx context.Context) error {
	cfg.Name = cmp.Or(cfg.Name, DefaultName)
	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	if cfg.After < mount.TakeoverAfter {
		return fmt.Errorf("the silence must be at least %v, as no volume moves sooner", mount.TakeoverAfter)
	}
	api, err := findAPIServer()
	if err != nil {
		return err
	}

	f := &failover{Failover: cfg, api: api, warnedAt: map[string]time.Time{}}
	f.Logger.Info("watching for unreachable machines", "after", cfg.After)
	for ; ctx.Err() == nil; _ = retry.Sleep(ctx, failoverEvery) {
		if err := f.round(ctx); err != nil && ctx.Err() == nil {
			f.warn("round", "cannot look for unreachable machines", "error", err)
		}
	}
	return nil
}

// warn leaves out what it has just said about a subject.
func (f *failover) warn(subject, message string, args ...any) {
	maps.DeleteFunc(f.warnedAt, func(_ string, at time.Time) bool { return time.Since(at) > warnEvery })
	if f.warnedAt[subject].IsZero() {
		f.warnedAt[subject] = time.Now()
		f.Logger.Warn(message, args...)
	}
}

// machine has the fields of a Node of Kubernetes that matter here.
type machine struct {
	Metadata struct{ Name string }
	Status   struct {
		Conditions []struct{ Type, Status string }
	}
}

// isUnreachable is false for a machine that is not ready but says so. Its kubelet ends its pods.
func (m *machine) isUnreachable() bool {
	return slices.Contains(m.Status.Conditions, struct{ Type, Status string }{"Ready", "Unknown"})
}

// strandedPod has the fields of a pod that matter here.
type strandedPod struct {
	Metadata struct {
		pod
		OwnerReferences []struct {
			Kind       string
			Controller bool
		}
	}
	Spec struct {
		NodeName string
		// Each volume has the key "name", and one that is its type.
		Volumes []map[string]json.RawMessage
	}
}

func (f *failover) round(ctx context.Context) (failures error) {
	var machines struct{ Items []machine }
	if err := f.api.do(ctx, http.MethodGet, "nodes?resourceVersion=0", nil, &machines); err != nil {
		return err
	}
	for _, m := range machines.Items {
		if !m.isUnreachable() {
			continue
		}
		query := url.Values{"fieldSelector": {"spec.nodeName=" + m.Metadata.Name}, "resourceVersion": {"0"}}
		var pods struct{ Items []strandedPod }
		failures = errors.Join(failures, f.api.do(ctx, http.MethodGet, "pods?"+query.Encode(), nil, &pods))
		for i := range pods.Items {
			p := &pods.Items[i]
			if err := f.replace(ctx, p); err != nil && ctx.Err() == nil {
				f.warn(p.Metadata.UID, "a pod of an unreachable machine stays",
					"pod", p.Metadata.Namespace+"/"+p.Metadata.Name, "why", err)
			}
		}
	}
	return failures
}

// replace returns nil for a pod that is none of the driver's business.
func (f *failover) replace(ctx context.Context, p *strandedPod) error {
	ours, foreign, err := f.volumesOf(ctx, p)
	switch {
	case err != nil || len(ours) == 0:
		return err
	case foreign != "":
		return fmt.Errorf("its volume %s is not this driver's, so nothing would keep it from writing there", foreign)
	case !p.wouldBeReplaced():
		return errors.New("no controller would start it on another machine")
	}
	for _, v := range ours {
		if err := f.checkSilent(ctx, v); err != nil {
			return fmt.Errorf("volume %s: %s", v.VolumeHandle, messageOf(err))
		}
	}

	// The list came from a cache, and the checks have taken time.
	var m machine
	err = f.api.do(ctx, http.MethodGet, "nodes/"+url.PathEscape(p.Spec.NodeName), nil, &m)
	if err != nil || !m.isUnreachable() {
		return err
	}
	if err := f.api.deletePod(ctx, p.Metadata.pod, 0); err != nil {
		return err
	}

	message := fmt.Sprintf("its machine %s is unreachable and its volumes are silent, so the pod was deleted",
		p.Spec.NodeName)
	f.Logger.Warn(message, "pod", p.Metadata.Namespace+"/"+p.Metadata.Name)
	e := event{warning: true, reason: "VolumeFailover", message: message}
	if err := f.api.record(ctx, p.Metadata.pod, p.Spec.NodeName, e); err != nil {
		f.Logger.Warn("cannot record an event", "error", err)
	}
	return nil
}

func (p *strandedPod) wouldBeReplaced() bool {
	for _, owner := range p.Metadata.OwnerReferences {
		if owner.Controller {
			return owner.Kind != "DaemonSet" && owner.Kind != "Node"
		}
	}
	return false
}

// source is the part of a PersistentVolume that names its driver.
type source struct {
	Driver, VolumeHandle string
	NodePublishSecretRef struct{ Name, Namespace string }
}

// harmlessTypes are those of a pod's volumes that keep nothing beyond the pod.
var harmlessTypes = []string{"configMap", "downwardAPI", "emptyDir", "image", "projected", "secret"}

// volumesOf returns this driver's volumes, and the name of any other that keeps data.
func (f *failover) volumesOf(ctx context.Context, p *strandedPod) (ours []source, foreign string, _ error) {
	for _, v := range p.Spec.Volumes {
		if slices.ContainsFunc(harmlessTypes, func(key string) bool { return v[key] != nil }) {
			continue
		}
		var name string
		var claim struct{ ClaimName string }
		_ = json.Unmarshal(v["name"], &name)
		_ = json.Unmarshal(v["persistentVolumeClaim"], &claim) // most other types have no claim
		if v["ephemeral"] != nil {
			claim.ClaimName = p.Metadata.Name + "-" + name
		}
		s, err := f.sourceOf(ctx, p.Metadata.Namespace, claim.ClaimName)
		switch {
		case err != nil:
			return nil, "", err
		case s.Driver == f.Name:
			ours = append(ours, s)
		default:
			foreign = name
		}
	}
	return ours, foreign, nil
}

// sourceOf returns the zero source unless the claim is bound to the volume of a CSI driver.
func (f *failover) sourceOf(ctx context.Context, namespace, name string) (source, error) {
	if name == "" {
		return source{}, nil
	}
	var claim struct{ Spec struct{ VolumeName string } }
	path := namespacePath(namespace) + "/persistentvolumeclaims/" + url.PathEscape(name)
	if err := f.api.do(ctx, http.MethodGet, path, nil, &claim); err != nil || claim.Spec.VolumeName == "" {
		return source{}, err
	}
	var volume struct{ Spec struct{ CSI source } }
	err := f.api.do(ctx, http.MethodGet, "persistentvolumes/"+url.PathEscape(claim.Spec.VolumeName), nil, &volume)
	return volume.Spec.CSI, err
}

// checkSilent asks the nodes, with the credentials that the volume's daemon has.
func (f *failover) checkSilent(ctx context.Context, v source) error {
	var stored struct{ Data map[string][]byte }
	if ref := v.NodePublishSecretRef; ref.Name != "" {
		path := namespacePath(ref.Namespace) + "/secrets/" + url.PathEscape(ref.Name)
		if err := f.api.do(ctx, http.MethodGet, path, nil, &stored); err != nil {
			return err
		}
	}
	credentials := secret{}
	for key, content := range stored.Data {
		if key != keysKey {
			credentials[key] = string(content)
		}
	}
	dir, err := os.MkdirTemp("", "secret-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // nothing can be done about a failure
	if err := credentials.store(dir); err != nil {
		return err
	}

	silence, err := f.silenceOf(ctx, dir, v.VolumeHandle, f.Logger)
	if err == nil && silence < f.After {
		return fmt.Errorf("it has been silent for only %v", silence.Round(time.Second))
	}
	return err
}
