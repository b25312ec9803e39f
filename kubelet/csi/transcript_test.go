package csi_test

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/api/attachment"
	"skein.dev/skein/kubelet/csi"
	"skein.dev/skein/tests/transcript"
)

// scenario is the head of a transcript.
type scenario struct {
	Driver       *storagev1.CSIDriverSpec                `json:"driver"`
	Capabilities []string                                `json:"capabilities"`
	Volumes      map[string]*corev1.PersistentVolumeSpec `json:"volumes"`
	Inline       map[string]*corev1.CSIVolumeSource      `json:"inline"`
	Secrets      map[string]map[string][]byte            `json:"secrets"` // in base64
}

// request returns the request for one of the scenario's volumes.
func (s *scenario) request(uid, name string) csi.Request {
	if v := s.Inline[name]; v != nil {
		v.Driver = driverName
		return csi.Request{Pod: pod(uid), Name: name, Inline: v}
	}
	v := s.Volumes[name]
	v.CSI.Driver, v.CSI.VolumeHandle = driverName, "handle-of-"+name
	return csi.Request{Pod: pod(uid), Volume: &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: *v}}
}

// intercept records each call about a volume, and refuses the one that is to fail.
func (d *driver) intercept(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	_, call, _ := strings.Cut(info.FullMethod, "/csi.v1.Node/")
	if !strings.Contains(call, "Volume") {
		return handle(ctx, req)
	}
	d.mu.Lock()
	// The text format of messages varies its spaces on purpose.
	fmt.Fprintln(&d.calls, call, strings.Join(strings.Fields(fmt.Sprint(req)), " "))
	fails, code := d.fails == call, d.failsWith
	d.mu.Unlock()
	if fails {
		return nil, status.Error(code, "the driver failed")
	}
	return handle(ctx, req)
}

// takeCalls returns the calls since the last time.
func (d *driver) takeCalls() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	defer d.calls.Reset()
	return d.calls.String()
}

var longHash = regexp.MustCompile(`([0-9a-f]{6})[0-9a-f]{58}`)

// TestWhatADriverIsAskedToDo shows the calls of a driver. The commands are
//
//	mount POD VOLUME
//	unmount POD
//	expand POD VOLUME SIZE
//	stats POD                how full the pod's volumes are
//	problems POD             what is wrong with them
//	attach VOLUME METADATA   the attacher has attached the volume to the node
//	in-use                   the kubelet writes the Node's volumesInUse
//	fail [CALL [CODE]]       the driver refuses this call from now on
//	exhaust VOLUME           the attacher finds that the node can have one volume less
//	limit                    how many it can have, as the scheduler is told
//	retry                    the time has come to unstage what could not be
//	restart                  a new kubelet takes over
func TestWhatADriverIsAskedToDo(t *testing.T) {
	transcript.Run(t, "testdata/*.txt", func(t *testing.T, s scenario) transcript.Command {
		t.Helper()
		var can []spec.NodeServiceCapability_RPC_Type
		for _, c := range s.Capabilities {
			can = append(can, spec.NodeServiceCapability_RPC_Type(spec.NodeServiceCapability_RPC_Type_value[c]))
		}
		n := start(t, s.Driver, can...)
		for name, data := range s.Secrets {
			o := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name}, Data: data}
			if _, err := n.client.CoreV1().Secrets("ns").Create(t.Context(), o, metav1.CreateOptions{}); err != nil {
				t.Fatal(err)
			}
		}
		return func(out io.Writer, line string) error {
			result, err := n.do(t, &s, strings.Fields(line))
			text := n.driver.takeCalls() + result
			if err != nil {
				text += "error: " + err.Error()
			}
			text = longHash.ReplaceAllString(strings.ReplaceAll(text, n.root, ""), "$1…")
			_, err = io.WriteString(out, text)
			return err
		}
	})
}

func (n *node) do(t *testing.T, s *scenario, words []string) (string, error) {
	t.Helper()
	args := append(slices.Clone(words[1:]), "", "", "")
	switch words[0] {
	case "mount":
		m, err := n.Mount(t.Context(), s.request(args[0], args[1]))
		if err != nil {
			return "", err
		}
		out := "mounted " + m.Path
		if m.Shared {
			out += ", shared with another pod"
		}
		if !m.Next.IsZero() {
			out += ", to be published again"
		}
		return out, nil
	case "unmount":
		return "", n.Unmount(t.Context(), types.UID(args[0]))
	case "expand":
		size, err := n.Expand(t.Context(), s.request(args[0], args[1]), resource.MustParse(args[2]))
		return "size " + size.String(), err
	case "stats":
		all, err := n.Usage(t.Context(), types.UID(args[0]))
		out := fmt.Sprintln(len(all), "volumes")
		for path, u := range all {
			out += fmt.Sprintf("%s: %d bytes, %d free, %d used; %d inodes, %d free, %d used\n", path,
				*u.CapacityBytes, *u.AvailableBytes, *u.UsedBytes, *u.Inodes, *u.InodesFree, *u.InodesUsed)
		}
		return out, err
	case "problems":
		all, err := n.Problems(t.Context(), types.UID(args[0]))
		return fmt.Sprint(n.ReportsHealth(), " ", all), err
	case "attach":
		a := &storagev1.VolumeAttachment{Status: storagev1.VolumeAttachmentStatus{Attached: true}}
		a.Name = attachment.Name("handle-of-"+args[0], driverName, "n1")
		if err := yaml.Unmarshal([]byte(strings.Join(words[2:], " ")), &a.Status.AttachmentMetadata); err != nil {
			return "", err
		}
		_, err := n.client.StorageV1().VolumeAttachments().Create(t.Context(), a, metav1.CreateOptions{})
		return "", err
	case "in-use":
		used, err := n.InUse()
		if err != nil {
			return "", err
		}
		node, err := n.client.CoreV1().Nodes().Get(t.Context(), "n1", metav1.GetOptions{})
		if err != nil {
			return "", err
		}
		node.Status.VolumesInUse = used
		_, err = n.client.CoreV1().Nodes().UpdateStatus(t.Context(), node, metav1.UpdateOptions{})
		return fmt.Sprint(used), err
	case "fail":
		n.driver.mu.Lock()
		defer n.driver.mu.Unlock()
		n.driver.fails = args[0]
		return "", n.driver.failsWith.UnmarshalJSON([]byte(strconv.Quote(cmp.Or(args[1], "INTERNAL"))))
	case "exhaust":
		return "", n.exhaustSlots(t.Context(), args[0])
	case "limit":
		c, err := n.client.StorageV1().CSINodes().Get(t.Context(), "n1", metav1.GetOptions{})
		return strconv.Itoa(int(*c.Spec.Drivers[0].Allocatable.Count)), err
	case "retry":
		return fmt.Sprint("again after ", n.UnstageDeferred(t.Context())), nil
	case "restart":
		n.stopKubelet()
		n.startKubelet(t)
		return "", nil
	default:
		return "", fmt.Errorf("unknown command %s", words[0])
	}
}

func (n *node) exhaustSlots(ctx context.Context, volume string) error {
	n.driver.lostSlots.Add(1)
	a := &storagev1.VolumeAttachment{ObjectMeta: metav1.ObjectMeta{Name: attachment.Name("handle-of-"+volume, driverName, "n1")}}
	a.Status.AttachError = &storagev1.VolumeError{Message: "no slot is free", ErrorCode: new(int32(codes.ResourceExhausted))}
	_, err := n.client.StorageV1().VolumeAttachments().Create(ctx, a, metav1.CreateOptions{})
	return err
}
