package firewall

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/ns"
)

// watchRules returns a channel that receives a value when another program has changed nftables.
// The goroutine that it adds to running ends with ctx.
func watchRules(ctx context.Context, netns string, running *sync.WaitGroup) (<-chan struct{}, error) {
	changed := make(chan struct{}, 1)
	var events *netlink.Conn
	err := ns.Do(netns, func() (err error) {
		events, err = netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{Groups: 1 << (unix.NFNLGRP_NFTABLES - 1)})
		return err
	})
	if lacksNftables(err) {
		return changed, nil
	}
	if err != nil {
		return nil, fmt.Errorf("subscribe to nftables: %w", err)
	}
	running.Go(func() {
		<-ctx.Done()
		_ = events.Close()
	})
	running.Go(func() {
		for {
			messages, err := events.Receive()
			if err != nil && !errors.Is(err, unix.ENOBUFS) { // ENOBUFS says that events were lost
				return
			}
			if err != nil || slices.ContainsFunc(messages, concernsFirewall) {
				select {
				case changed <- struct{}{}:
				default:
				}
			}
		}
	})
	return changed, nil
}

// concernsFirewall is false for set elements, and for the many changes that Skein makes itself.
func concernsFirewall(m netlink.Message) bool {
	kind := m.Header.Type & 0xff
	if kind > unix.NFT_MSG_DELRULE || len(m.Data) < headerSize { // tables, chains and rules come first
		return false
	}
	table := parseAttributes(m.Data[headerSize:]).readText(unix.NFTA_TABLE_NAME) // the first attribute of all three
	return !strings.HasPrefix(table, ownPrefix) || table == markTable && kind == unix.NFT_MSG_DELTABLE
}
