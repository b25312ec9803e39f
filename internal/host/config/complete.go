package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"skein.dev/skein/api/fencing"
	"skein.dev/skein/internal/host/cloudinit"
	"skein.dev/skein/internal/host/hostaddr"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/kubelet/pressure"
	"skein.dev/skein/network"
)

// Complete fills what was left empty from the machine and checks the rest.
func (c *Config) Complete() error {
	if err := c.completeName(); err != nil {
		return err
	}
	for _, dir := range []*string{&c.DataDir, &c.StateDir, &c.Kubeconfig, &c.CNIConfDir, &c.DropInDir, &c.ProvidersDir, &c.ManifestsDir, &c.Cloud.ConfigFile, &c.SchedulerConfig, &c.VolumesDir, &c.AccessLog, &c.AuthenticationConfig, &c.AuthorizationConfig, &c.TokenWebhookConfig, &c.KubeletConfig, &c.KubeletConfigDir, &c.CredentialConfig, &c.CredentialBinDir} {
		if *dir == "" {
			continue // filepath.Abs would make it the working directory
		}
		abs, err := filepath.Abs(*dir)
		if err != nil {
			return fmt.Errorf("resolve %s: %w", *dir, err)
		}
		*dir = abs
	}
	if err := checkAccessLog(c.AccessLog); err != nil {
		return err
	}
	if len(c.Addresses) == 0 {
		addrs, err := hostaddr.Find()
		if err != nil {
			return err
		}
		c.Addresses, c.foundAddresses = addrs, true
	}
	if c.Zone == "" && c.Region == "" {
		m := cloudinit.Read(cloudinit.DataPath)
		c.Zone, c.Region = m.Zone, m.Region
	}
	for flag, port := range map[string]int{"port": c.Port, "node-port": c.NodePort, "guard-port": c.GuardPort} {
		if port < 1 || port > 65535 {
			return fmt.Errorf("%s %d: must be between 1 and 65535", flag, port)
		}
	}
	if _, err := c.parseEvictionHard(); err != nil {
		return err
	}
	if c.ImageHigh < 1 || c.ImageHigh > 100 {
		return fmt.Errorf("image-gc-high-threshold %d: must be between 1 and 100", c.ImageHigh)
	}
	if c.FencingTime != 0 && c.FencingTime < fencing.MinTime {
		return fmt.Errorf("fencing-time %v: must be 0 or at least %v, so that the cluster has time to elect a new leader", c.FencingTime, fencing.MinTime)
	}
	if c.PodMaxPIDs < -1 {
		return fmt.Errorf("pod-max-pids %d: must be a number of processes, 0 or -1", c.PodMaxPIDs)
	}
	if _, err := parts.ParseLevel(c.LogLevel); err != nil {
		return err
	}
	if err := c.API.checkFlags(); err != nil {
		return err
	}
	if err := c.History.checkFlags(); err != nil {
		return err
	}
	if err := c.Logs.completeFlags(c.History.Logging); err != nil {
		return err
	}
	if err := c.checkNodePorts(); err != nil {
		return err
	}
	if err := c.completeSANs(); err != nil {
		return err
	}
	if err := c.checkParts(); err != nil {
		return err
	}
	return c.checkNetwork()
}

// checkNetwork checks where the machine is and how its pods are reached.
func (c *Config) checkNetwork() error {
	for flag, value := range map[string]string{"zone": c.Zone, "region": c.Region} {
		if errs := validation.IsValidLabelValue(value); len(errs) > 0 {
			return fmt.Errorf("%s %q: %s", flag, value, errs[0])
		}
	}
	if _, err := network.ParseOverlay(c.Overlay); err != nil {
		return err
	}
	if err := c.ProxyMode.Validate(); err != nil {
		return err
	}
	if len(c.ClusterCIDRs) == 0 || len(c.ServiceCIDRs) == 0 {
		return errors.New("cluster-cidr and service-cidr must each name a range")
	}
	for _, cluster := range c.ClusterCIDRs {
		for _, service := range c.ServiceCIDRs {
			if cluster.Overlaps(service) {
				return fmt.Errorf("cluster-cidr %s overlaps service-cidr %s", cluster, service)
			}
		}
	}
	return nil
}

// parseEvictionHard are the thresholds as the kubelet takes them, nil for its own.
func (c *Config) parseEvictionHard() (map[string]string, error) {
	var out map[string]string
	for _, text := range c.EvictionHard {
		signal, amount, ok := strings.Cut(text, "<")
		if !ok {
			return nil, fmt.Errorf("eviction-hard %q: want signal<amount", text)
		}
		if out == nil {
			out = map[string]string{}
		}
		out[strings.TrimSpace(signal)] = strings.TrimSpace(amount)
	}
	if _, err := pressure.Parse(out); err != nil {
		return nil, fmt.Errorf("eviction-hard: %w", err)
	}
	return out, nil
}

// checkAccessLog refuses what is no plain file: rotation would rename it, /dev/stdout too.
func checkAccessLog(path string) error {
	if info, err := os.Lstat(path); err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("access-log %s: must be a regular file, so that it can be rotated", path)
	}
	return nil
}
