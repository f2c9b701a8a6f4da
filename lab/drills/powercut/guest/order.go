// Package guest contains the code that runs inside the virtual machine. The agent mounts file
// systems, controls devices and starts programs at the host's request. The worker writes directly
// to the storage engine.
package guest

// Order is a request from the host to the agent, sent as one line of JSON. The reply has the same
// ID.
type Order struct {
	ID int    `json:"id"`
	Do string `json:"do"` // one of the Do constants

	Device string   `json:"device,omitempty"` // of a block device, such as vda
	Dir    string   `json:"dir,omitempty"`
	FS     string   `json:"fs,omitempty"`
	Name   string   `json:"name,omitempty"` // of a program that was started
	Args   []string `json:"args,omitempty"`
	Names  []string `json:"names,omitempty"` // of devices or programs
}

// Reply is the result of an Order. Error is empty on success.
type Reply struct {
	ID    int    `json:"id"`
	Error string `json:"error,omitempty"`
	Text  string `json:"text,omitempty"`
}

// These are the actions that an Order can request.
const (
	DoMount   = "mount"   // Device, FS, Dir: through a mapped device of the same name
	DoUnmount = "unmount" // Dir
	DoStart   = "start"   // Name, Args
	DoKill    = "kill"    // Names: SIGKILL, without waiting
	DoAlive   = "alive"   // Names: fails if one of them has ended
	DoWait    = "wait"    // Names: until they have ended
	DoSuspend = "suspend" // Names of devices: requests wait from here on
	DoDrop    = "drop"    // Names of suspended devices: resume them, but drop their writes
	DoPass    = "pass"    // Names of devices: writes pass again
)

// These paths are in the guest's initial file system.
const (
	AgentPath  = "/init"
	BtrlogPath = "/bin/btrlog"
)
