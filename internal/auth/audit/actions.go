package audit

// Actions lists the values of Event.Action. docs/SECURITY.md explains them.
var Actions []string

// action declares an action, so that none can be missing from Actions.
func action(name string) string {
	Actions = append(Actions, name)
	return name
}

// The actions on a log and its objects.
var (
	Create        = action("create")
	FirstOpen     = action("open")
	TakeOver      = action("take-over")
	Maintain      = action("maintain")
	Install       = action("install")
	AcceptLoss    = action("accept-loss")
	Promise       = action("promise")
	Trim          = action("trim")
	SetRetention  = action("set-retention")
	SetFlushAge   = action("set-flush-age")
	Resize        = action("resize")
	ChangeHolds   = action("change-holds")
	ChangeMark    = action("change-mark")
	Declare       = action("declare")
	ChangeRole    = action("change-role")
	Delete        = action("delete")
	ReplaceObject = action("replace-object")
	DeleteObject  = action("delete-object")
)

// The actions on the cluster.
var (
	ChangeRights    = action("change-rights")
	ApplyRights     = action("apply-rights")
	SetNodeState    = action("set-node-state")
	Finalize        = action("finalize")
	NameCluster     = action("name-cluster")
	Drain           = action("drain")
	Undrain         = action("undrain")
	Replace         = action("replace")
	Retire          = action("retire")
	Rebalance       = action("rebalance")
	CancelRebalance = action("cancel-rebalance")
)

// KafkaPrefix begins the actions that a node does not see for itself, and records on a client's
// word.
const KafkaPrefix = "kafka-"

// The actions within the logs of Kafka's gateways.
var (
	KafkaAddUser       = action(KafkaPrefix + "add-user")
	KafkaChangeUser    = action(KafkaPrefix + "change-user")
	KafkaDeleteUser    = action(KafkaPrefix + "delete-user")
	KafkaCreateTopic   = action(KafkaPrefix + "create-topic")
	KafkaChangeTopic   = action(KafkaPrefix + "change-topic")
	KafkaDeleteTopic   = action(KafkaPrefix + "delete-topic")
	KafkaDeleteRecords = action(KafkaPrefix + "delete-records")
	KafkaDeleteGroup   = action(KafkaPrefix + "delete-group")
	KafkaDeleteOffsets = action(KafkaPrefix + "delete-offsets")
	KafkaChangeACLs    = action(KafkaPrefix + "change-acls")
	KafkaChangeGroup   = action(KafkaPrefix + "change-group")
	KafkaAbort         = action(KafkaPrefix + "abort-transaction")
)
