package dnsaddon

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/watch"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
	"skein.dev/skein/internal/userfile"
)

// The ConfigMaps with the cluster's own names and resolvers, as people and charts know them: CoreDNS's, and the
// one from which k3s imports further lines.
const configNamespace, configName, configKey, customName = "kube-system", "coredns", "Corefile", "coredns-custom"

func isConfigMap(obj any) bool {
	key := component.ObjectKey(obj)
	return key == configNamespace+"/"+configName || key == configNamespace+"/"+customName
}

// configFollower puts the two ConfigMaps into effect. Its update is for one goroutine.
type configFollower struct {
	shared   corelisters.ConfigMapNamespaceLister
	client   typedcorev1.ConfigMapInterface // may be nil
	custom   atomic.Pointer[cache.Store]    // of watchCustom, once it is filled
	domain   string
	own      []netip.Addr
	apply    func(*corefile)
	applied  chan struct{} // holds at most one
	speaker  component.Speaker
	recorder events.EventRecorder // may be nil
	log      *slog.Logger

	inEffect map[configFile]string
	reported map[string]string // by ConfigMap: its UID and the note of its last event
}

// byName lists and watches one ConfigMap.
type byName struct {
	client typedcorev1.ConfigMapInterface
	name   string
}

// List implements component.ListWatcher.
func (b byName) List(ctx context.Context, o metav1.ListOptions) (*corev1.ConfigMapList, error) {
	o.FieldSelector = fields.OneTermEqualSelector(metav1.ObjectNameField, b.name).String()
	return b.client.List(ctx, o)
}

// Watch implements component.ListWatcher.
func (b byName) Watch(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
	o.FieldSelector = fields.OneTermEqualSelector(metav1.ObjectNameField, b.name).String()
	return b.client.Watch(ctx, o)
}

// customWithin is how long the first answers wait for coredns-custom. During an upgrade a worker may not read it yet.
const customWithin = time.Second

// watchCustom follows coredns-custom until stop is called. A worker may watch ConfigMaps only one by one, so its
// shared informer has the Corefile alone.
func (f *configFollower) watchCustom(ctx context.Context, changed func()) (stop func()) {
	if f.client == nil {
		return func() {}
	}
	informer := cache.NewSharedIndexInformer(component.ListFirst(byName{f.client, customName}), &corev1.ConfigMap{}, 0, nil)
	// Both fail only once the informer runs.
	_ = informer.SetWatchErrorHandlerWithContext(func(ctx context.Context, _ *cache.Reflector, err error) {
		f.log.DebugContext(ctx, "cannot watch the dns configuration", "configMap", configNamespace+"/"+customName, "err", err)
	})
	_, _ = informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: func(any) { changed() }, UpdateFunc: func(any, any) { changed() }, DeleteFunc: func(any) { changed() },
	})
	ctx, cancel := context.WithCancel(ctx)
	filled := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() { informer.RunWithContext(ctx) })
	running.Go(func() {
		defer close(filled)
		select {
		case <-informer.HasSyncedChecker().Done():
			f.custom.Store(new(informer.GetStore()))
			changed()
		case <-ctx.Done():
		}
	})
	select {
	case <-filled:
	case <-time.After(customWithin):
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// listConfigMaps returns those of the two that exist. It is safe for concurrent use.
func (f *configFollower) listConfigMaps() (all []*corev1.ConfigMap) {
	for _, name := range []string{configName, customName} {
		m, _ := f.shared.Get(name) // nil if it is not there
		if own := f.custom.Load(); own != nil && name == customName {
			obj, _, _ := (*own).GetByKey(configNamespace + "/" + name) // a store in memory does not fail
			m, _ = obj.(*corev1.ConfigMap)
		}
		if m != nil {
			all = append(all, m)
		}
	}
	return all
}

// update reads the ConfigMaps again and reports what of them is not carried out.
func (f *configFollower) update(ctx context.Context) {
	all := f.listConfigMaps()
	files, faults := decodeFiles(all, f.inEffect)
	c, remarks := (&corefileReader{files: files, domain: f.domain, own: f.own}).readFiles()
	if !maps.Equal(files, f.inEffect) {
		f.inEffect = files
		f.apply(c)
		f.log.InfoContext(ctx, "dns configuration loaded", "notCarriedOut", slices.Concat(remarks[configName], remarks[customName]))
		select {
		case f.applied <- struct{}{}:
		default:
		}
	}
	reported := map[string]string{}
	for _, m := range all {
		note := strings.Join(slices.Concat(faults[m.Name], remarks[m.Name]), "; ")
		reported[m.Name] = string(m.UID) + note
		if note != "" && reported[m.Name] != f.reported[m.Name] && f.recorder != nil && f.speaker.Speaks() {
			f.recorder.Eventf(m, nil, corev1.EventTypeWarning, "CorefileNotCarriedOut", "Reading", "%s", strings.ToValidUTF8(note[:min(len(note), maxEventNote)], ""))
		}
	}
	f.reported = reported
}

// maxEventNote is the API's limit for the note of an event.
const maxEventNote = 1024

// decodeFiles returns the text of each key. For one that cannot be read, or whose braces do not match, that is the
// text before if it was sound, as CoreDNS keeps its configuration then; faults, by ConfigMap, says so.
func decodeFiles(all []*corev1.ConfigMap, before map[configFile]string) (files map[configFile]string, faults map[string][]string) {
	files, faults = map[configFile]string{}, map[string][]string{}
	for _, m := range all {
		raw := map[string][]byte{}
		maps.Copy(raw, m.BinaryData) // where kubectl puts a file in UTF-16
		for key, text := range m.Data {
			raw[key] = []byte(text)
		}
		for _, key := range slices.Sorted(maps.Keys(raw)) {
			file := configFile{m.Name, key}
			text, unreadable := userfile.Decode(raw[key])
			err := unreadable
			if err == nil {
				_, err = parseBlocks(string(text))
			}
			_, errBefore := parseBlocks(before[file])
			switch {
			case err != nil && before[file] != "" && errBefore == nil:
				files[file] = before[file]
				faults[m.Name] = append(faults[m.Name], fmt.Sprintf("%s, %v, so its previous version stays in effect", key, err))
			case unreadable != nil:
				faults[m.Name] = append(faults[m.Name], fmt.Sprintf("%s is ignored: %v", key, unreadable))
			default:
				files[file] = string(text)
			}
		}
	}
	return files, faults
}
