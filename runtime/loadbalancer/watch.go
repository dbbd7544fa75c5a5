package loadbalancer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// debounceDelay is how long Watch lets external changes accumulate before it reports them.
const debounceDelay = 50 * time.Millisecond

// Watch calls changed whenever another process modifies or deletes the table, until ctx is done.
// The caller should then call Repair.
func (t *Table) Watch(ctx context.Context, changed func()) error {
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: t.ns})
	if err != nil {
		return fmt.Errorf("watch nftables: %w", err)
	}
	defer func() { _ = conn.Close() }() // read-only socket
	if err := conn.JoinGroup(unix.NFNLGRP_NFTABLES); err != nil {
		return fmt.Errorf("watch nftables: %w", err)
	}
	_ = conn.SetReadBuffer(socketBuffer) // an overflow is reported as ENOBUFS
	defer context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Now()) })()
	touched := false
	for {
		messages, err := conn.Receive()
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, unix.ENOBUFS):
			changed()
			continue
		case err != nil:
			return fmt.Errorf("watch nftables: %w", err)
		}
		for _, m := range messages {
			if m.Header.Type != unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_NEWGEN {
				touched = touched || affectsTable(m.Data)
				continue
			}
			if touched && !t.isOwnTransaction(m) { // the last message of a transaction identifies its author
				select {
				case <-ctx.Done():
					return nil
				case <-time.After(debounceDelay):
				}
				changed()
			}
			touched = false
		}
	}
}

// affectsTable reports whether a message is about this table. The table name is attribute 1 of
// every message.
func affectsTable(data []byte) bool {
	return attribute(data, 1, func(a *netlink.AttributeDecoder) bool { return a.String() == Name })
}

// isOwnTransaction reports whether this process made a transaction. The kernel reports both the
// socket and the thread that made it. Checking the thread alone is not enough, because the thread
// may have exited; threads that create namespaces always do.
func (t *Table) isOwnTransaction(m netlink.Message) bool {
	return m.Header.PID == t.port || attribute(m.Data, unix.NFTA_GEN_PROC_PID, func(a *netlink.AttributeDecoder) bool {
		_, err := os.Stat("/proc/self/task/" + strconv.FormatUint(uint64(a.Uint32()), 10))
		return err == nil
	})
}

// portID returns the netlink port ID of a socket. The kernel includes this ID in notifications
// about changes that were made through the socket.
func portID(c *netlink.Conn) (port uint32, err error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, err
	}
	var name unix.Sockaddr
	if controlErr := raw.Control(func(fd uintptr) { name, err = unix.Getsockname(int(fd)) }); controlErr != nil {
		return 0, controlErr
	}
	if name, ok := name.(*unix.SockaddrNetlink); ok {
		port = name.Pid
	}
	return port, err
}

func attribute(data []byte, kind uint16, match func(*netlink.AttributeDecoder) bool) bool {
	if len(data) < 4 {
		return false
	}
	attrs, err := netlink.NewAttributeDecoder(data[4:])
	if err != nil {
		return false
	}
	attrs.ByteOrder = binary.BigEndian
	for attrs.Next() {
		if attrs.Type() == kind {
			return match(attrs)
		}
	}
	return false
}
