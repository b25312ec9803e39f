package deviceplugin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"skein.dev/skein/kubelet/plugin"
	"skein.dev/skein/kubelet/topology"
)

// connectTimeout bounds the wait for a plugin that has registered to serve.
const connectTimeout = 10 * time.Second

// instance is one registered process of a plugin. During a rolling update a resource has two.
type instance struct {
	resource corev1.ResourceName
	endpoint string
	conn     *grpc.ClientConn
	client   pluginapi.DevicePluginClient
	options  *pluginapi.DevicePluginOptions

	list *deviceList // nil until it has sent one
}

// deviceList is a plugin's list of its devices. It is replaced, never changed.
type deviceList struct {
	devices []Device
	healthy map[string]bool // by id, for all of them
}

// Run serves kubelet.sock, where plugins register, until ctx ends. It first removes the sockets
// of the plugins: by that, or by the new kubelet.sock, they know that they have to register again.
func (p *Plugins) Run(ctx context.Context) error {
	dir := filepath.Join(p.cfg.RootDir, "device-plugins")
	files, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("list sockets of device plugins: %w", err)
	}
	for _, f := range files {
		if f.Type()&fs.ModeSocket != 0 {
			_ = os.Remove(filepath.Join(dir, f.Name())) // its plugin may have been faster
		}
	}
	var sessions sync.WaitGroup
	defer sessions.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r := &registrar{plugins: p, dir: dir, start: func(s plugin.Session) { sessions.Go(func() { s(ctx) }) }}
	return plugin.Serve(ctx, filepath.Join(dir, "kubelet.sock"), func(s grpc.ServiceRegistrar) { pluginapi.RegisterRegistrationServer(s, r) })
}

// registrar is the service behind kubelet.sock.
type registrar struct {
	pluginapi.UnimplementedRegistrationServer

	plugins *Plugins
	dir     string
	start   func(plugin.Session)
}

// Register implements pluginapi.RegistrationServer.
func (r *registrar) Register(ctx context.Context, req *pluginapi.RegisterRequest) (*pluginapi.Empty, error) {
	endpoint := filepath.Join(r.dir, filepath.Join("/", req.Endpoint)) // it cannot leave the directory
	session, err := r.plugins.Register(ctx, plugin.Plugin{Name: req.ResourceName, Endpoint: endpoint, Versions: []string{req.Version}})
	if err != nil {
		r.plugins.cfg.Log.WarnContext(ctx, "cannot register plugin", "socket", endpoint, "err", err)
		return nil, err
	}
	r.plugins.cfg.Log.InfoContext(ctx, "plugin registered", "type", "DevicePlugin", "name", req.ResourceName)
	r.start(session)
	return &pluginapi.Empty{}, nil
}

// Register is the [plugin.Handler] of device plugins. The session ends with the plugin's stream.
func (p *Plugins) Register(ctx context.Context, info plugin.Plugin) (plugin.Session, error) {
	if !slices.Contains(info.Versions, pluginapi.Version) {
		return nil, fmt.Errorf("the device plugin uses API version %q, not %s", info.Versions, pluginapi.Version)
	}
	if !isExtendedResourceName(info.Name) {
		return nil, fmt.Errorf("the ResourceName %q is invalid: it must be like example.com/device", info.Name)
	}
	conn, err := plugin.Dial(info.Endpoint)
	if err != nil {
		return nil, err
	}
	in := &instance{resource: corev1.ResourceName(info.Name), endpoint: info.Endpoint, conn: conn, client: pluginapi.NewDevicePluginClient(conn)}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if in.options, err = in.client.GetDevicePluginOptions(ctx, &pluginapi.Empty{}, grpc.WaitForReady(true)); err != nil {
		return nil, errors.Join(plugin.DescribeFailure("GetDevicePluginOptions of "+info.Name, err), conn.Close())
	}
	if err := p.addInstance(in); err != nil {
		p.removeInstance(in)
		return nil, err
	}
	return func(ctx context.Context) {
		defer p.removeInstance(in)
		if err := p.watchDevices(ctx, in); ctx.Err() == nil {
			p.cfg.Log.InfoContext(ctx, "device plugin disconnected", "name", info.Name, "err", err)
		}
	}, nil
}

// isExtendedResourceName reports whether the name has a domain that is not Kubernetes' own, and
// could be named in a quota.
func isExtendedResourceName(name string) bool {
	const quota = corev1.DefaultResourceRequestsPrefix
	return strings.Contains(name, "/") && !strings.Contains(name, corev1.ResourceDefaultNamespacePrefix) &&
		!strings.HasPrefix(name, quota) && len(validation.IsQualifiedName(quota+name)) == 0
}

// addInstance adds an instance and puts its resource on record. It ends the session of one that
// has registered the same before.
func (p *Plugins) addInstance(in *instance) error {
	p.mu.Lock()
	for _, o := range p.instances {
		if o.resource == in.resource && o.endpoint == in.endpoint {
			_ = o.conn.Close() // it may be closed already
		}
	}
	p.instances, p.lastSeen[in.resource] = append(p.instances, in), time.Now()
	p.mu.Unlock()
	return p.state.Update(func(s *checkpoint) error {
		if !slices.Contains(s.Resources, in.resource) {
			s.Resources = append(s.Resources, in.resource)
		}
		return nil
	})
}

func (p *Plugins) removeInstance(in *instance) {
	p.mu.Lock()
	p.instances = slices.DeleteFunc(p.instances, func(o *instance) bool { return o == in })
	p.lastSeen[in.resource] = time.Now()
	p.mu.Unlock()
	_ = in.conn.Close() // calls that run fail, and are made again
	p.cfg.Changed()
}

// watchDevices follows an instance's lists, and returns why they have ended.
func (p *Plugins) watchDevices(ctx context.Context, in *instance) error {
	stream, err := in.client.ListAndWatch(ctx, &pluginapi.Empty{})
	for err == nil {
		var resp *pluginapi.ListAndWatchResponse
		if resp, err = stream.Recv(); err != nil {
			break
		}
		list := newDeviceList(resp.Devices)
		p.mu.Lock()
		old := in.list
		in.list = list
		p.mu.Unlock()
		if !reflect.DeepEqual(old, list) {
			p.cfg.Changed()
		}
	}
	return plugin.DescribeFailure("ListAndWatch", err)
}

// newDeviceList returns the devices by their ids. One that is listed twice is still one.
func newDeviceList(listed []*pluginapi.Device) *deviceList {
	out := &deviceList{healthy: map[string]bool{}}
	for _, d := range listed {
		if _, twice := out.healthy[d.ID]; twice {
			continue
		}
		device := Device{ID: d.ID}
		for _, n := range d.GetTopology().GetNodes() {
			device.Nodes |= topology.NewMask(int(n.ID))
		}
		out.devices, out.healthy[d.ID] = append(out.devices, device), d.Health == pluginapi.Healthy
	}
	slices.SortFunc(out.devices, func(a, b Device) int { return strings.Compare(a.ID, b.ID) })
	return out
}

// findInstance returns the newest instance for a resource that has listed its devices, and its
// list; nil and an empty list if there is none.
func (p *Plugins) findInstance(name corev1.ResourceName) (*instance, *deviceList) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, in := range slices.Backward(p.instances) {
		if in.resource == name && in.list != nil {
			return in, in.list
		}
	}
	return nil, &deviceList{}
}
