package csi

// The page cache is the one parameter of a class that the descriptor lacks. It is an attribute of
// the PersistentVolume instead, which the kubelet brings with each publication.

import (
	"errors"

	"github.com/btrlog/btrlog/integrations/mount"
)

// pageCacheKey names both the parameter of a class and the attribute of a volume.
const pageCacheKey = "pageCache"

// pageCacheIn reads a class's parameters or a volume's attributes. It returns "" if they name none.
func pageCacheIn(values map[string]string) (mount.PageCache, error) {
	text, isGiven := values[pageCacheKey]
	switch p := mount.PageCache(text); {
	case !isGiven, p == mount.CacheNothing, p == mount.CacheReads, p == mount.CacheWrites:
		return p, nil
	}
	return "", errors.New(`write "off", "reads" or "writes"`)
}

// attributesFor returns the attributes of a volume whose class has these parameters.
func attributesFor(parameters map[string]string) map[string]string {
	if text, isGiven := parameters[pageCacheKey]; isGiven {
		return map[string]string{pageCacheKey: text}
	}
	return nil
}

// checkPageCache refuses what the mount would refuse, in the words of a storage class.
func (c class) checkPageCache(p mount.PageCache) error {
	if c.SyncWrites && p == mount.CacheWrites {
		return invalid("pageCache: writes keeps writes from the log, for which the storage class's syncWrites " +
			"waits; use pageCache: reads, or a class without syncWrites if the program syncs what it needs")
	}
	return nil
}
