package node

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/btrlog/btrlog/internal/node/datadir"
)

// policyNoteName is an empty file in the data directory of a node whose cluster has had a policy.
const policyNoteName = "has-policy"

// checkPolicyNote refuses a start that would replace a vanished policy by an empty one, and so undo
// all revocations.
func checkPolicyNote(dir *datadir.Set, hasPolicy bool) error {
	path := filepath.Join(dir.Home, policyNoteName)
	if _, err := os.Stat(path); err == nil && !hasPolicy {
		return fmt.Errorf("access.json has vanished from the object store, and with it all revocations; restore it. "+
			"If no version is left, delete %s, start the node, and repeat every revocation", path)
	}
	return nil
}

// notePolicy must follow the creation of the policy.
func notePolicy(dir *datadir.Set) error {
	if _, err := os.Stat(filepath.Join(dir.Home, policyNoteName)); err == nil {
		return nil
	}
	if err := dir.WriteFile(policyNoteName, nil); !datadir.IsTrouble(err) {
		return err
	}
	return nil // a full disk must not keep the node from serving its records
}
