package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"
)

const pluginSocket = pluginapi.DevicePluginPath + "accelerator.sock"

// devicePlugin offers the resource example.test/accelerator. Like most, it remembers nothing.
type devicePlugin struct {
	pluginapi.UnimplementedDevicePluginServer
	machine

	devices []string
}

// runPlugin registers, and does so again whenever the kubelet has removed its socket.
func runPlugin(ctx context.Context, m machine) error {
	devices, err := m.makeDevices("counted")
	if err != nil {
		return err
	}
	for {
		s := grpc.NewServer()
		pluginapi.RegisterDevicePluginServer(s, &devicePlugin{machine: m, devices: devices})
		if err := startServer(ctx, pluginSocket, s); err != nil {
			return err
		}
		for err = registerPlugin(ctx); err == nil; _, err = os.Stat(pluginSocket) {
			<-time.After(100 * time.Millisecond)
		}
		fmt.Fprintln(os.Stderr, "registering again:", err)
		s.Stop()
		<-time.After(time.Second)
	}
}

func registerPlugin(ctx context.Context) error {
	conn, err := grpc.NewClient("unix:"+pluginapi.KubeletSocket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = pluginapi.NewRegistrationClient(conn).Register(ctx, &pluginapi.RegisterRequest{
		Version: pluginapi.Version, Endpoint: filepath.Base(pluginSocket), ResourceName: "example.test/accelerator",
	})
	return err
}

func (*devicePlugin) GetDevicePluginOptions(context.Context, *pluginapi.Empty) (*pluginapi.DevicePluginOptions, error) {
	return &pluginapi.DevicePluginOptions{}, nil
}

func (p *devicePlugin) ListAndWatch(_ *pluginapi.Empty, stream pluginapi.DevicePlugin_ListAndWatchServer) error {
	list := &pluginapi.ListAndWatchResponse{}
	for _, id := range p.devices {
		list.Devices = append(list.Devices, &pluginapi.Device{ID: id, Health: pluginapi.Healthy})
	}
	if err := stream.Send(list); err != nil {
		return err
	}
	<-stream.Context().Done()
	return nil
}

func (p *devicePlugin) Allocate(_ context.Context, req *pluginapi.AllocateRequest) (*pluginapi.AllocateResponse, error) {
	out := &pluginapi.AllocateResponse{}
	for _, c := range req.ContainerRequests {
		answer := &pluginapi.ContainerAllocateResponse{}
		for _, id := range c.DevicesIds {
			answer.Mounts = append(answer.Mounts, &pluginapi.Mount{HostPath: filepath.Join(p.dir, id), ContainerPath: "/accelerators/" + id})
		}
		out.ContainerResponses = append(out.ContainerResponses, answer)
	}
	return out, nil
}
