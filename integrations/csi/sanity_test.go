package csi_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/kubernetes-csi/csi-test/v5/pkg/sanity"
)

// The suite leaves out what the driver does not declare.
func TestSanity(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	secrets := map[string]map[string]string{}
	for _, call := range []string{
		"CreateVolume", "DeleteVolume", "ControllerValidateVolumeCapabilities", "NodePublishVolume",
		"CreateSnapshot", "DeleteSnapshot", "ControllerExpandVolume", "ListSnapshots",
	} {
		secrets[call+"Secret"] = r.secret
	}
	text, err := json.Marshal(secrets)
	must(t, err)
	cfg := sanity.NewTestConfig()
	cfg.Address = "unix://" + m.socket
	cfg.ControllerAddress = "unix://" + r.controller.socket
	cfg.TargetPath = m.pod("target")
	cfg.StagingPath = m.pod("staging")
	cfg.SecretsFile = filepath.Join(r.dir, "secrets.yaml")
	must(t, os.WriteFile(cfg.SecretsFile, text, 0o600))
	sanity.Test(t, cfg)
	r.wantNothingLeft(m)
}
