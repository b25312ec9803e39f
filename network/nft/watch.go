package nft

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/ns"
)

// burstWindow is the time for which changes that follow each other closely are
// collected.
const burstWindow = 300 * time.Millisecond

// Watch calls lost whenever another program has removed the tables, for example
// a firewall that starts with "flush ruleset". It blocks until ctx ends.
func (t *Table) Watch(ctx context.Context, lost func()) error {
	return WatchTable(ctx, t.cfg.NetNS, tableName, func() {
		if t.lacksTable() {
			lost()
		}
	})
}

// lacksTable reports whether the table that was written is gone. It looks again: the first Apply
// may have made it since the watch has looked.
func (t *Table) lacksTable() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.prepared {
		return false
	}
	exists, err := bothFamilies()[0].tableExists(t.conn)
	return err != nil || !exists
}

// WatchTable calls lost whenever nftables has changed in the network namespace
// at the path and has no IPv4 table of this name. It blocks until ctx ends.
func WatchTable(ctx context.Context, netns, name string, lost func()) error {
	h, err := ns.Open(netns)
	if err != nil {
		return err
	}
	cfg := &netlink.Config{}
	if h.IsOpen() {
		defer h.Close()
		cfg.NetNS = int(h)
	}
	events, err := netlink.Dial(unix.NETLINK_NETFILTER, cfg)
	if err != nil {
		return fmt.Errorf("subscribe to nftables: %w", err)
	}
	stop := context.AfterFunc(ctx, func() { _ = events.Close() })
	defer func() { stop(); _ = events.Close() }() // ctx may end before or after Receive does
	if err := events.JoinGroup(unix.NFNLGRP_NFTABLES); err != nil {
		return fmt.Errorf("subscribe to nftables: %w", err)
	}
	for {
		// Neither the events nor whether some were lost matter: the table
		// exists or it does not.
		_, err := events.Receive()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil && !errors.Is(err, unix.ENOBUFS) {
			return fmt.Errorf("watch nftables: %w", err)
		}
		discardEvents(ctx, events)
		// Listing fails while others write; then Apply finds out.
		if has, err := hasTable(cfg.NetNS, name); err != nil || !has {
			lost()
		}
	}
}

// discardEvents receives and ignores the events of the next moment.
func discardEvents(ctx context.Context, events *netlink.Conn) {
	until := time.Now().Add(burstWindow)
	for ctx.Err() == nil {
		if events.SetReadDeadline(until) != nil {
			return
		}
		if _, err := events.Receive(); err != nil && !errors.Is(err, unix.ENOBUFS) {
			break
		}
	}
	_ = events.SetReadDeadline(time.Time{}) // if it is closed, the next Receive fails
}

func hasTable(netns int, name string) (bool, error) {
	var opts []nftables.ConnOption
	if netns != 0 {
		opts = append(opts, nftables.WithNetNSFd(netns))
	}
	c, err := nftables.New(opts...)
	if err != nil {
		return false, fmt.Errorf("open nftables: %w", err)
	}
	ts, err := c.ListTablesOfFamily(nftables.TableFamilyIPv4)
	if err != nil {
		return false, fmt.Errorf("list nftables tables: %w", err)
	}
	for _, t := range ts {
		if t.Name == name {
			return true, nil
		}
	}
	return false, nil
}
