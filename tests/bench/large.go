package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
)

// onLarge fills a mesh of three with hollow nodes, Services and pods, as fast as it takes them, and reports upstream's
// two SLOs (github.com/kubernetes/community, sig-scalability/slos) and the memory of a node and of a pod.
func (b *bench) onLarge(ctx context.Context, l *lab) error {
	const nodes = 5000
	var used [3]usage
	res, err := loadResult{}, error(nil)
	if used[0], err = l.daemonUsage(ctx, "p1"); err == nil {
		res, err = l.runLoad(ctx, "p1", "-kind", "nodes", "-count", strconv.Itoa(nodes), "-workers", "16", "-limit", fillWithin)
	}
	if err = checkComplete(res, err, nodes); err != nil {
		return fmt.Errorf("make nodes: %w", err)
	}
	used[1], err = l.daemonUsage(ctx, "p1")
	var kubelets sync.WaitGroup
	reports, errs := make([]loadResult, len(l.peers)), make([]error, len(l.peers))
	for i, peer := range l.peers {
		kubelets.Go(func() {
			reports[i], errs[i] = l.runLoad(ctx, peer, "-kind", "kubelets", "-name", strconv.Itoa(i), "-count", strconv.Itoa(nodes), "-limit", "1h")
		})
	}
	res, failed := l.runLoad(ctx, "p1", "-kind", "deploy", "-count", strconv.Itoa(b.services), "-workers", "16", "-limit", b.within.String())
	for i := range l.peers {
		_, ended := l.runKubectl(ctx, "p1", "run", "last-"+strconv.Itoa(i), "--image", podImage, `--overrides={"spec":{"nodeName":"`+nameNode(int64(i))+`"}}`)
		failed = errors.Join(failed, ended)
	}
	if failed != nil {
		return failed // the kubelets end with the lab
	}
	kubelets.Wait()
	used[2], failed = l.daemonUsage(ctx, "p1")
	pods := res.Count * podsOfService
	b.report.addFigure("large", "pods made, bound and running, 5,000 nodes", float64(pods)/res.Seconds, "/s", "")
	b.report.addNote("%d pods of %d Services in %.0f s%s", pods, res.Count, res.Seconds, describeErrors(res))
	b.report.addFigure("large", "pod from create to running meanwhile, p99", res.P99/1000, "s", "5")
	b.report.addNote("p50 %.2f s", res.P50/1000)
	for i, r := range reports {
		b.report.addFigure("large", "writes of a pod's status at "+l.peers[i]+", p99", r.P99/1000, "s", "1")
		b.report.addNote("p50 %.2f s, %d%s", r.P50/1000, r.Count, describeErrors(r))
	}
	b.report.addFigure("large", "RSS of p1 afterwards", float64(used[2].rss)/1024, "MiB", "")
	b.report.addFigure("large", "of that for a node", float64(used[1].rss-used[0].rss)/nodes, "KiB", "")
	b.report.addFigure("large", "for a pod, with its event and its part of a Service", float64(used[2].rss-used[1].rss)/float64(max(pods, 1)), "KiB", "")
	return errors.Join(append(errs, err, failed)...)
}
