package firewall

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Legacy iptables sends no notifications, so a Watcher polls it. It does so rarely while the table is
// not in use, except after its start, when the host may still be booting.
const (
	legacyInterval = time.Second
	unusedInterval = 30 * time.Second
	bootPeriod     = 3 * time.Minute
)

// A Watcher detects changes of the host's firewall.
type Watcher struct {
	conn    *netlink.Conn
	ignored string
	started time.Time
	legacy  uint32 // see legacyChecksum
}

// NewWatcher watches the calling thread's network namespace. It ignores the nftables table whose name
// is given in own.
func NewWatcher(own string) (*Watcher, error) {
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if err != nil {
		return nil, fmt.Errorf("watch nftables: %w", err)
	}
	if err := conn.JoinGroup(unix.NFNLGRP_NFTABLES); err != nil {
		return nil, errors.Join(fmt.Errorf("watch nftables: %w", err), conn.Close())
	}

	w := &Watcher{conn: conn, ignored: own, started: time.Now()}
	w.legacy, _ = legacyChecksum() // Wait tries again
	return w, nil
}

// Close releases the Watcher.
func (w *Watcher) Close() error { return w.conn.Close() }

// Wait returns nil once a table, a chain or a rule may have changed since the previous call.
func (w *Watcher) Wait(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { _ = w.conn.SetReadDeadline(time.Now()) })()
	for {
		interval := unusedInterval
		if w.legacy != 0 || time.Since(w.started) < bootPeriod {
			interval = legacyInterval
		}
		if err := w.conn.SetReadDeadline(time.Now().Add(interval)); err != nil {
			return fmt.Errorf("watch nftables: %w", err)
		}
		if ctx.Err() != nil { // the new deadline may have replaced that of the cancellation
			return ctx.Err()
		}

		if err := w.receive(); !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		// The table can change between the two system calls that read it.
		sum, err := legacyChecksum()
		if err == nil && sum != w.legacy {
			w.legacy = sum
			return nil
		}
	}
}

// receive reads notifications until one is relevant.
func (w *Watcher) receive() error {
	for {
		messages, err := w.conn.Receive()
		if errors.Is(err, unix.ENOBUFS) { // some were lost
			return nil
		}
		if err != nil {
			return fmt.Errorf("watch nftables: %w", err)
		}
		if slices.ContainsFunc(messages, w.isRelevant) {
			return nil
		}
	}
}

func (w *Watcher) isRelevant(m netlink.Message) bool {
	const headerLen, tableAttribute = 4, 1
	switch m.Header.Type & 0xff {
	case unix.NFT_MSG_NEWGEN, unix.NFT_MSG_NEWSETELEM, unix.NFT_MSG_DELSETELEM:
		return false
	}

	attributes, err := netlink.NewAttributeDecoder(m.Data[min(headerLen, len(m.Data)):])
	for err == nil && attributes.Next() {
		if attributes.Type() == tableAttribute {
			return attributes.String() != w.ignored
		}
	}
	return true
}
