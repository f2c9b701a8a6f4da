package load

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/lab/bench/network"
)

// Machine describes where and when a benchmark ran.
type Machine struct {
	Date       string  `json:"date"`
	Commit     string  `json:"commit"`
	Processor  string  `json:"processor"`
	Processors int     `json:"processors"`
	Kernel     string  `json:"kernel"`
	Go         string  `json:"go"`
	Device     string  `json:"file_system"`
	MTU        int     `json:"mtu"` // of the loopback, over which everything goes
	LoadBefore float64 `json:"load_before"`
}

// Here describes this machine and the device that contains dir.
func Here(dir string) Machine {
	m := Machine{
		Date:       time.Now().UTC().Format("2006-01-02 15:04 UTC"),
		Processors: runtime.NumCPU(),
		Go:         runtime.Version(),
		Device:     Device(dir),
		MTU:        network.MTU(),
		LoadBefore: LoadAverage(),
	}
	if out, err := exec.Command("git", "rev-parse", "--short", "HEAD").Output(); err == nil {
		m.Commit = strings.TrimSpace(string(out))
	}
	if text, err := os.ReadFile("/proc/cpuinfo"); err == nil {
		_, rest, _ := strings.Cut(string(text), "model name")
		name, _, _ := strings.Cut(rest, "\n")
		m.Processor = strings.Trim(name, "\t :")
	}
	if text, err := os.ReadFile("/proc/sys/kernel/osrelease"); err == nil {
		m.Kernel = strings.TrimSpace(string(text))
	}
	return m
}

// Hardware describes what stays the same from one run to the next.
func (m Machine) Hardware() string {
	kernel, _, _ := strings.Cut(m.Kernel, "-")
	return fmt.Sprintf("%d × %s, Linux %s, %s, %s", m.Processors, cmp.Or(m.Processor, "CPU"), kernel, m.Go, m.Device)
}

// String describes the hardware and the conditions in one line. Only JSON has the date and commit.
func (m Machine) String() string {
	text := fmt.Sprintf("%s, load average %.1f", m.Hardware(), m.LoadBefore)
	if m.MTU > 0 {
		text += fmt.Sprint(", MTU ", m.MTU)
	}
	return text
}

// LoadAverage returns the one-minute load average.
func LoadAverage() (l float64) {
	if text, err := os.ReadFile("/proc/loadavg"); err == nil {
		_, _ = fmt.Sscan(string(text), &l)
	}
	return l
}

// Device describes the file system that contains dir.
func Device(dir string) string {
	abs, err := filepath.Abs(dir)
	if err != nil {
		return "unknown"
	}
	var st syscall.Statfs_t
	if syscall.Statfs(abs, &st) == nil && st.Type == 0x01021994 {
		return "tmpfs"
	}
	text, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return "unknown"
	}
	best, name := "", "unknown"
	for line := range strings.Lines(string(text)) {
		f := strings.Fields(line)
		if len(f) >= 3 && len(f[1]) >= len(best) && (f[1] == "/" || abs == f[1] || strings.HasPrefix(abs, f[1]+"/")) {
			best, name = f[1], fmt.Sprintf("%s on %s", f[2], filepath.Base(f[0]))
		}
	}
	return name
}

// WriteJSON writes v as indented JSON to a file, or to standard output if the path is "-".
func WriteJSON(path string, v any) error {
	text, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	if path == "-" {
		_, err = fmt.Println(string(text))
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644)
}

// InCheckout returns the path of a file of the source tree, from any working directory within it.
func InCheckout(path string) string {
	root, _ := build.Root() // outside a tree, the path stays relative
	return filepath.Join(root, path)
}
