package main

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/lab/place"
)

// A relay delays all frames to and from one node. Unlike "skeind lab flaky --delay", it works on a
// kernel without netem. It is in the namespace of the lab's switch:
//
//	switch's bridge ↔ TAP device ↔ relay ↔ TAP device ↔ second bridge ↔ node
type relay struct {
	roundTrip atomic.Int64 // added time in nanoseconds, half in each direction
	taps      []*os.File
	done      sync.WaitGroup
}

// insertRelay connects a node through a relay. The node is cut off once the caller calls stop.
func insertRelay(node string) (*relay, error) {
	r := &relay{}
	err := place.Node(labName, "switch").Do(func() error {
		port, err := netlink.LinkByName(node)
		if err != nil {
			return err
		}
		second := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "relay"}}
		if err := errors.Join(netlink.LinkAdd(second), netlink.LinkSetUp(second)); err != nil {
			return err
		}
		for i, bridge := range []int{port.Attrs().MasterIndex, second.Index} {
			if err := r.addTAP(fmt.Sprint("relay", i), bridge); err != nil {
				return err
			}
		}
		r.forward(r.taps[0], r.taps[1])
		r.forward(r.taps[1], r.taps[0])
		return netlink.LinkSetMaster(port, second)
	})
	if err != nil {
		r.stop()
		return nil, fmt.Errorf("insert a relay before %s: %w", node, err)
	}
	return r, nil
}

// addTAP adds a TAP device to a bridge. The device passes TCP segments of up to 64 KiB in one piece,
// which keeps the relay's CPU usage low.
func (r *relay) addTAP(name string, bridge int) error {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open /dev/net/tun: %w", err)
	}
	err = errors.Join(unix.IoctlIfreq(fd, unix.TUNSETIFF, request), unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, unix.TUN_F_CSUM|unix.TUN_F_TSO4))
	r.taps = append(r.taps, os.NewFile(uintptr(fd), name)) // only a configured device can be polled
	if err != nil {
		return err
	}
	link, err := netlink.LinkByName(name)
	if err != nil {
		return err
	}
	return errors.Join(netlink.LinkSetMasterByIndex(link, bridge), netlink.LinkSetUp(link))
}

// forward starts copying frames in one direction, in order, until the relay stops.
func (r *relay) forward(from, to *os.File) {
	type frame struct {
		data []byte
		due  time.Time
	}
	queue := make(chan frame, 4096)
	r.done.Go(func() {
		defer close(queue)
		for buf := make([]byte, 128<<10); ; {
			n, err := from.Read(buf)
			if err != nil {
				return
			}
			queue <- frame{slices.Clone(buf[:n]), time.Now().Add(time.Duration(r.roundTrip.Load() / 2))}
		}
	})
	r.done.Go(func() {
		runtime.LockOSThread()                             // left locked, because the thread is modified
		_ = unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0) // only improves the precision
		for f := range queue {
			// In an idle process, time.Sleep takes at least a millisecond.
			for left := time.Until(f.due); left > 0; left = time.Until(f.due) {
				wait := unix.NsecToTimespec(int64(left))
				_ = unix.Nanosleep(&wait, nil) // repeated if it is interrupted
			}
			_, _ = to.Write(f.data) // a network may drop frames
		}
	})
}

func (r *relay) stop() {
	for _, tap := range r.taps {
		tap.Close()
	}
	r.done.Wait()
}
