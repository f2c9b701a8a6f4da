package main

import (
	"context"
	"fmt"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/drills/powercut/checker"
	"github.com/btrlog/btrlog/lab/drills/powercut/disk"
	"github.com/btrlog/btrlog/lab/drills/powercut/guest"
)

// kind is a type of power cut.
type kind string

const (
	// allCache cuts the devices of all three nodes at once. Some unflushed writes are lost.
	allCache kind = "all-cache"
	// allFlakey cuts them with dm-flakey. Only data that the kernel has not written yet is lost.
	allFlakey kind = "all-flakey"
	// allStore is like allCache, but also cuts the object store's device.
	allStore kind = "all-store"
	// oneCache and oneFlakey cut one node and later kill a second node. The log must then be
	// complete on the first and third nodes.
	oneCache  kind = "one-cache"
	oneFlakey kind = "one-flakey"
	// plug kills the whole virtual machine and cuts all its devices.
	plug kind = "plug"
	// plugTwice kills the machine again while the nodes are recovering.
	plugTwice kind = "plug-twice"
	// memoryCache and memoryFlakey are controls. They write only a log with memory durability, to
	// buffered nodes. If no acknowledged record is lost, the cuts are ineffective.
	memoryCache  kind = "control-memory-cache"
	memoryFlakey kind = "control-memory-flakey"
	// lyingNodes is a control whose devices ignore flushes. Their data is not reused afterwards.
	lyingNodes kind = "control-lying"
)

// nodeKinds is the repeating sequence of node cuts.
var nodeKinds = []kind{
	allCache, oneCache, plug, allStore, oneFlakey, allFlakey, plugTwice, allCache, oneCache, allStore,
}

// control reports whether the cut is expected to lose data from the checked logs.
func (k kind) control() bool { return k == lyingNodes }

func (k kind) memory() bool { return k == memoryCache || k == memoryFlakey }

// nodeCut performs one cut and restarts the nodes. The next connect checks the result.
func (w *world) nodeCut(k kind, rec *record) error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	if k.memory() {
		if err := w.onlyControl(ctx, fmt.Sprintf("memory-%d", rec.N)); err != nil {
			return err
		}
	}
	if k == lyingNodes {
		for _, d := range nodeDevices {
			w.disks[d].SetLying(true)
		}
	}
	before := w.load.committed()
	w.load.run(w.rng.Uint64())
	// Wait until the load is running. Then cut after a delay, at a device request.
	if err := within(2*time.Minute, func() bool { return w.load.committed() > before+50 }); err != nil {
		return fmt.Errorf("the load does not get under way: %w", err)
	}
	w.pause(ctx, 200*time.Millisecond, 2*time.Second)
	rec.LoadRecords = w.load.committed() - before
	var err error
	switch k {
	case allCache, memoryCache, lyingNodes:
		err = w.cutDevices(rec, nodeDevices, []int{0, 1, 2})
	case allStore:
		err = w.cutDevices(rec, append(append([]string{}, nodeDevices...), storeDevice), []int{0, 1, 2})
	case allFlakey, memoryFlakey:
		err = w.cutFlakey(rec, nodeDevices, []int{0, 1, 2})
	case plug, plugTwice:
		err = w.pullPlug(rec, k == plugTwice)
	case oneCache, oneFlakey:
		err = w.cutOne(rec, k)
	}
	return err
}

// onlyControl replaces the logs with one that has memory durability, on buffered nodes. Forced
// commits of other logs would make its records durable too.
func (w *world) onlyControl(ctx context.Context, name string) error {
	if err := w.load.end(); err != nil {
		return err
	}
	names := nodeNames(0, 1, 2)
	if err := w.do(guest.Order{Do: guest.DoKill, Names: names}); err != nil {
		return err
	}
	if err := w.do(guest.Order{Do: guest.DoWait, Names: names}); err != nil {
		return err
	}
	w.buffered = true
	err := w.startNodes(0, 1, 2)
	w.buffered = false
	if err != nil {
		return err
	}
	if err := w.dial(ctx); err != nil {
		return err
	}
	if _, err := w.load.client.Create(ctx, name, btrlog.LogOptions{Durability: btrlog.Memory}); err != nil {
		return fmt.Errorf("create log %s: %w", name, err)
	}
	writer, err := w.load.client.OpenWriter(ctx, name, btrlog.WriterOptions{})
	if err != nil {
		return fmt.Errorf("open log %s: %w", name, err)
	}
	w.control = checker.NewLog(name, 1<<32+w.rng.Uint64N(1<<31))
	w.load.logs = []*loadedLog{{checker: w.control, w: writer}}
	return nil
}

// freeze stops all devices at once. If possible, it does so at a request to one of the first three
// devices.
func (w *world) freeze(rec *record, devices []string) {
	first := w.disks[devices[w.rng.IntN(min(len(devices), len(nodeDevices)))]]
	rec.AtRequest = 1 + w.rng.IntN(24)
	atFlush := w.rng.IntN(4) > 0 // where the cache is not empty
	select {
	case <-first.FreezeAfter(rec.AtRequest, atFlush):
	case <-time.After(time.Second):
		rec.AtRequest = 0
	}
	var cut []*disk.Disk
	for _, d := range devices {
		cut = append(cut, w.disks[d])
	}
	rec.cutAt = time.Now()
	rec.Devices = append(rec.Devices, disk.CutAll(w.rng, cut...)...)
}

// cutDevices cuts host devices, kills their nodes and mounts the devices again.
func (w *world) cutDevices(rec *record, devices []string, nodes []int) error {
	w.freeze(rec, devices)
	w.load.quiesce()
	names := nodeNames(nodes...)
	if err := w.do(guest.Order{Do: guest.DoKill, Names: names}); err != nil {
		return err
	}
	if err := w.load.end(); err != nil {
		return err
	}
	// A killed process that is blocked on the device exits when the request completes. It never
	// sees the result.
	for _, d := range devices {
		w.disks[d].Release()
	}
	if err := w.do(guest.Order{Do: guest.DoWait, Names: names}); err != nil {
		return err
	}
	if err := w.unmount(devices...); err != nil {
		return err
	}
	for _, d := range devices {
		w.disks[d].PowerOn()
	}
	if err := w.mount(devices...); err != nil {
		return err
	}
	return w.startNodes(nodes...)
}

// cutFlakey cuts mapped devices of the guest.
func (w *world) cutFlakey(rec *record, devices []string, nodes []int) error {
	if err := w.dropWrites(rec, devices, nodes); err != nil {
		return err
	}
	if err := w.load.end(); err != nil {
		return err
	}
	if err := w.remountDropped(devices, nodes); err != nil {
		return err
	}
	return w.startNodes(nodes...)
}

func (w *world) dropWrites(rec *record, devices []string, nodes []int) error {
	rec.cutAt = time.Now()
	if err := w.do(guest.Order{Do: guest.DoSuspend, Names: devices}); err != nil {
		return err
	}
	w.load.quiesce()
	if err := w.do(guest.Order{Do: guest.DoKill, Names: nodeNames(nodes...)}); err != nil {
		return err
	}
	return w.do(guest.Order{Do: guest.DoDrop, Names: devices})
}

func (w *world) remountDropped(devices []string, nodes []int) error {
	if err := w.do(guest.Order{Do: guest.DoWait, Names: nodeNames(nodes...)}); err != nil {
		return err
	}
	if err := w.unmount(devices...); err != nil {
		return err
	}
	if err := w.do(guest.Order{Do: guest.DoPass, Names: devices}); err != nil {
		return err
	}
	return w.mount(devices...)
}

// pullPlug kills and restarts the machine. If twice is set, it kills the machine again during
// startup.
func (w *world) pullPlug(rec *record, twice bool) error {
	devices := append(append([]string{}, nodeDevices...), storeDevice, lstDevice)
	w.freeze(rec, devices)
	w.load.quiesce()
	if err := w.off(devices); err != nil {
		return err
	}
	if err := w.load.end(); err != nil {
		return err
	}
	if twice {
		if err := w.switchOn(); err != nil {
			return err
		}
		for i := range nodeDevices {
			if err := w.launch(i); err != nil {
				return err
			}
		}
		w.freeze(rec, devices)
		if err := w.off(devices); err != nil {
			return err
		}
	}
	return w.boot()
}

// off kills the machine and resets its frozen devices to the data that survived the cut.
func (w *world) off(devices []string) error {
	w.m.Kill()
	for _, d := range devices {
		w.disks[d].Release()
	}
	w.srv.Drop()
	if err := w.srv.Idle(func(cond func() bool) error { return within(20*time.Second, cond) }); err != nil {
		return fmt.Errorf("the machine is off and its devices are still used: %w", err)
	}
	for _, d := range devices {
		w.disks[d].PowerOn()
	}
	return nil
}

// cutOne cuts one node, lets the others continue, kills a second node, and restarts the first.
func (w *world) cutOne(rec *record, k kind) error {
	x := w.rng.IntN(3)
	y := (x + 1 + w.rng.IntN(2)) % 3
	rec.Node, rec.Killed = nodeName(x), nodeName(y)
	devices, nodes := nodeDevices[x:x+1], []int{x}
	if k == oneCache {
		w.freeze(rec, devices)
	} else {
		if err := w.dropWrites(rec, devices, nodes); err != nil {
			return err
		}
	}
	at := w.load.committed()
	if err := within(2*time.Minute, func() bool { return w.load.committed() > at+100 }); err != nil {
		return fmt.Errorf("with %s cut the other two acknowledge nothing: %w", nodeName(x), err)
	}
	// Kill the second node before the first returns. The first must then find its acknowledged
	// records on its own disk.
	if err := w.do(guest.Order{Do: guest.DoKill, Names: nodeNames(x, y)}); err != nil {
		return err
	}
	if err := w.load.end(); err != nil {
		return err
	}
	if k == oneCache {
		w.disks[devices[0]].Release()
	}
	if k == oneFlakey {
		if err := w.remountDropped(devices, nodes); err != nil {
			return err
		}
	} else {
		if err := w.do(guest.Order{Do: guest.DoWait, Names: nodeNames(x)}); err != nil {
			return err
		}
		if err := w.unmount(devices...); err != nil {
			return err
		}
		w.disks[devices[0]].PowerOn()
		if err := w.mount(devices...); err != nil {
			return err
		}
	}
	if err := w.do(guest.Order{Do: guest.DoWait, Names: nodeNames(y)}); err != nil {
		return err
	}
	w.late = []int{y}
	return w.startNodes(x)
}
