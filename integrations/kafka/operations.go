package kafka

// A client may ask what its user is allowed to do with a topic or a group. The answer has a bit for
// each of Kafka's operations.

var (
	topicRights = []right{
		toRead, toWrite, toCreate, toDelete, toDeleteRecords, toReshape, toDescribe, toReadSettings, toChangeSettings,
	}
	groupRights = []right{toRead, toDelete, toDescribe, toReadSettings, toChangeSettings}
)

func (c *call) topicOperations(name string) int32 { return operations(topicRights, name, c.mayOnTopic) }

func (c *call) groupOperations(name string) int32 { return operations(groupRights, name, c.mayOnGroup) }

func operations(rights []right, name string, may func(right, string) bool) (bits int32) {
	for _, r := range rights {
		if may(r, name) {
			bits |= 1 << r.acl
		}
	}
	return bits
}
