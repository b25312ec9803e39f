package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/hint"
)

// importOnMesh loads the images of a tar file on all nodes of the mesh.
func (c Config) importOnMesh(ctx context.Context, images io.Reader) ([]string, error) {
	cfg, err := c.clientConfig()
	if err != nil {
		return nil, err
	}
	return c.importThrough(ctx, cfg, images)
}

// importThrough does so through the API that cfg leads to. One node is given the images,
// the others get them from that one: at once if they are Ready, else when a pod there
// wants them.
func (c Config) importThrough(ctx context.Context, cfg *rest.Config, images io.Reader) ([]string, error) {
	client, err := kubernetes.NewForConfig(cfg)
	if err != nil {
		return nil, fmt.Errorf("make client: %w", err)
	}
	var nodes *corev1.NodeList
	err = c.showWait(ctx, "list the nodes", func(ctx context.Context) (err error) {
		nodes, err = client.CoreV1().Nodes().List(ctx, metav1.ListOptions{ResourceVersion: "0"})
		return err
	})
	if told := c.target.explainError(err); told != err { //nolint:errorlint // is it the same one?
		return nil, told
	}
	if err != nil {
		return nil, hint.Add(fmt.Errorf("import images: list the nodes of %s: %w", cfg.Host, err), "is a peer running there? `skein status` shows details")
	}
	first := -1
	for i := range nodes.Items {
		if first < 0 && judgeNode(&nodes.Items[i]) == nil {
			first = i
		}
	}
	if first < 0 {
		return nil, hint.Add(errors.New("import images: no node is Ready"), "`skein status` shows details")
	}
	missing := make([]error, len(nodes.Items))
	names, err := c.addProgress(func(ctx context.Context, images io.Reader) ([]string, error) {
		names, err := postImages(ctx, client, nodes.Items[first].Name, "", images)
		if err != nil {
			return nil, fmt.Errorf("import images: node %s: %w", nodes.Items[first].Name, err)
		}
		var all sync.WaitGroup
		for i := range nodes.Items {
			if i != first {
				all.Go(func() { missing[i] = copyToNode(ctx, client, &nodes.Items[i], names) })
			}
		}
		all.Wait()
		return names, nil
	})(ctx, images)
	if err != nil || len(names) == 0 {
		return nil, err
	}
	took := 0
	for i, err := range missing {
		if err == nil {
			took++
			continue
		}
		_, _ = fmt.Fprintf(c.Streams.ErrOut, "%s will get them when one of its pods needs them: %s\n", nodes.Items[i].Name, escapeField(err.Error()))
	}
	_, _ = fmt.Fprintf(c.Streams.ErrOut, "imported on %d of %d nodes\n", took, len(nodes.Items))
	return names, nil
}

// copyToNode has a node get images from the one on which they were imported.
func copyToNode(ctx context.Context, client kubernetes.Interface, node *corev1.Node, names []string) error {
	if judgeNode(node) != nil {
		return errors.New("it is not Ready")
	}
	for _, name := range names {
		if _, err := postImages(ctx, client, node.Name, name, nil); err != nil {
			return err
		}
	}
	return nil
}

// postImages hands a tar file to a node's own API, or with a name has the node get that
// image from the others. It returns the names of the images.
func postImages(ctx context.Context, client kubernetes.Interface, node, name string, images io.Reader) ([]string, error) {
	req := client.CoreV1().RESTClient().Post().Resource("nodes").Name(node).SubResource("proxy").Suffix("images")
	if name != "" {
		req = req.Param("name", name)
	} else {
		req = req.SetHeader("Content-Type", "application/x-tar").Body(images)
	}
	raw, err := req.DoRaw(ctx)
	if err != nil {
		if said := strings.TrimSpace(string(raw)); said != "" && !json.Valid(raw) {
			return nil, errors.New(said)
		}
		return nil, err
	}
	var names []string
	if err := json.Unmarshal(raw, &names); err != nil {
		return nil, fmt.Errorf("read the reply: %w", err)
	}
	return names, nil
}

// judgeNode returns why a node is not Ready.
func judgeNode(n *corev1.Node) error {
	for _, c := range n.Status.Conditions {
		if c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue {
			return nil
		}
		if c.Type == corev1.NodeReady {
			return fmt.Errorf("node: %s", c.Message)
		}
	}
	return errors.New("node: its kubelet has not reported yet")
}
