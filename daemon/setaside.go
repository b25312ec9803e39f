package daemon

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/status"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/teardown"
	"skein.dev/skein/internal/lib/backoff"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/setaside"
)

// setAsidePeriod is the longest time between two looks at what was set aside.
const setAsidePeriod = 30 * time.Second

// setAsidePart names the stores and keys that were set aside in a condition of the Node, and deletes
// them when their time is over.
func setAsidePart(n *node) Part {
	return Part{Name: "set-aside", Run: func(ctx context.Context) error {
		keeper, pauses := setaside.New(n.DataDir), backoff.New(time.Second, setAsidePeriod)
		for wait := pauses.Next(); sleep.For(ctx, wait) == nil; wait = pauses.Next() {
			lowDisk := isDiskLow(filepath.Join(n.DataDir, datadir.RaftDir))
			if keeper.Look() && isHealthyMember(ctx, n) {
				deleted, err := keeper.Expire(wait, lowDisk)
				if len(deleted) > 0 {
					n.log.InfoContext(ctx, "deleted expired set-aside data", "folders", deleted)
				}
				if err != nil {
					n.log.DebugContext(ctx, "cannot delete expired set-aside data", "err", err)
				}
			}
			if err := writeOwnCondition(ctx, n, describeSetAside(keeper.Describe(lowDisk), n.DataDir, time.Now())); err != nil {
				n.log.DebugContext(ctx, "cannot report set-aside data yet", "err", err)
			}
		}
		return nil
	}}
}

// isHealthyMember reports whether the peer does its work in a mesh that has a quorum.
func isHealthyMember(ctx context.Context, n *node) bool {
	ctx, cancel := context.WithTimeout(ctx, roster.StatusWithin)
	defer cancel()
	_, err := n.client.CoreV1().Nodes().Get(ctx, string(n.record.Name), metav1.GetOptions{}) // a linearizable read
	return err == nil && n.checkWell() == nil
}

// isDiskLow reports whether less than a tenth of the file system with dir is free.
func isDiskLow(dir string) bool {
	var disk unix.Statfs_t
	return unix.Statfs(dir, &disk) == nil && disk.Bavail < disk.Blocks/10
}

// describeSetAside returns the condition of a Node that has these folders in dataDir.
func describeSetAside(folders []string, dataDir string, now time.Time) corev1.NodeCondition {
	c := corev1.NodeCondition{
		Type: status.DataSetAside, Status: corev1.ConditionFalse, Reason: "NoneKept", Message: "no earlier store or keys are set aside",
		LastHeartbeatTime: metav1.NewTime(now), LastTransitionTime: metav1.NewTime(now),
	}
	if len(folders) > 0 {
		c.Status, c.Reason = corev1.ConditionTrue, "KeptForSomeDays"
		c.Message = fmt.Sprintf("earlier stores or keys are set aside in %s, and are deleted unless you move them away (docs/operate/recovery.md): %s", dataDir, teardown.JoinSome(folders))
	}
	return c
}
