package kafka

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// describeLogDirs answers DescribeLogDirs, versions 0 to 4, with the sizes of the partitions that
// this gateway leads: the named ones, or all if the list is null. It must open them for that, and
// leaves out those that it cannot. Their one directory has no known capacity.
func (c *call) describeLogDirs(req *kmsg.DescribeLogDirsRequest) *kmsg.DescribeLogDirsResponse {
	named := map[string]map[int32]bool{}
	for _, in := range req.Topics {
		if named[in.Topic] == nil {
			named[in.Topic] = map[int32]bool{}
		}
		for _, index := range in.Partitions {
			named[in.Topic][index] = true
		}
	}
	// All leaders are found first, so that their logs open at the same time.
	leaders := map[string][]*partitionLeader{} // by partition; nil for those that are left out
	for name, t := range c.gateway.catalog.View().Topics {
		if !c.mayOnTopic(toDescribe, name) || req.Topics != nil && named[name] == nil {
			continue
		}
		leaders[name] = make([]*partitionLeader, t.Partitions)
		for i := range t.Partitions {
			if req.Topics == nil || named[name][i] {
				leaders[name][i] = c.gateway.leadPartition(t, i)
			}
		}
	}
	dir := kmsg.NewDescribeLogDirsResponseDir()
	dir.Dir = "/" + c.gateway.cfg.Name
	for _, name := range slices.Sorted(maps.Keys(leaders)) {
		if sizes := c.sizesOf(leaders[name]); sizes != nil {
			dir.Topics = append(dir.Topics, kmsg.DescribeLogDirsResponseDirTopic{Topic: name, Partitions: sizes})
		}
	}
	return &kmsg.DescribeLogDirsResponse{Dirs: []kmsg.DescribeLogDirsResponseDir{dir}}
}

func (c *call) sizesOf(leaders []*partitionLeader) (sizes []kmsg.DescribeLogDirsResponseDirTopicPartition) {
	for i, l := range leaders {
		if l == nil {
			continue
		}
		if p, err := l.awaitBriefly(c.ctx); err == nil {
			sizes = append(sizes, kmsg.DescribeLogDirsResponseDirTopicPartition{Partition: int32(i), Size: p.Bytes()})
		}
	}
	return sizes
}
