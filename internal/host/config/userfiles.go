package config

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/apiserver"
	"skein.dev/skein/apiserver/audit"
	"skein.dev/skein/controllers"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/preflight"
	"skein.dev/skein/internal/userfile"
	"skein.dev/skein/kubelet/credentials"
	"skein.dev/skein/kubelet/spec"
	"skein.dev/skein/logs/forward"
	"skein.dev/skein/manifests"
)

// filesPeriod is the time between two looks at the administrator's files.
const filesPeriod = 15 * time.Second

// adviseFiles returns a line for each file with which the peer starts, but which it does not use
// as it was written.
func adviseFiles(ctx context.Context, c Config) []string {
	lines := listUnusedFiles(ctx, c)
	var errs []error // `skein status` has these from the parts that read them
	if !c.worker {
		errs = manifests.CheckFiles(c.ManifestsDir)
	}
	if e, err := ContainerEngine(c); err == nil && e.Embedded() {
		errs = append(errs, e.CheckDropIns()...)
	}
	for _, err := range errs {
		lines = append(lines, err.Error())
	}
	return lines
}

// listUnusedFiles returns a line for each file of which a part or all is passed over, and which
// nothing else reports. The lines quote no value: all who may read Nodes see them.
func listUnusedFiles(ctx context.Context, c Config) (lines []string) {
	check := func(path string, judge func(text []byte) error) {
		text, err := userfile.Read(path)
		if err != nil {
			return // it is not given, or CheckFiles tells
		}
		if err := judge(text); err != nil {
			lines = append(lines, fmt.Sprintf("%s: %v", path, err))
		}
	}
	for _, path := range listYAMLFiles(c) {
		check(path, userfile.CheckOneDocument)
	}
	for _, path := range listFilesBelow(c.CredentialConfig, ".yaml", ".yml", ".json") {
		check(path, userfile.CheckOneDocument)
	}
	for _, path := range listFilesBelow(c.KubeletConfigDir, ".conf") {
		check(path, userfile.CheckOneDocument)
	}
	for _, path := range listFilesBelow(c.KubeletConfigDir, ".yaml", ".yml", ".json") {
		if path != c.KubeletConfig {
			lines = append(lines, path+" is not read: the kubelet's drop-ins end in .conf")
		}
	}
	if c.API.Audit != nil && !c.worker {
		check(c.API.Audit.PolicyFile, audit.CheckFields)
	}
	if c.APIOnly() {
		return lines
	}
	for _, path := range listResolvConfs(c) {
		if line := adviseResolvConf(path); line != "" {
			lines = append(lines, line)
		}
	}
	text, err := userfile.Read(findLoginsFile(c))
	if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) && json.Unmarshal(text, new(credentials.DockerConfig)) != nil {
		lines = append(lines, findLoginsFile(c)+": not a valid Docker config.json, so its credentials are not used")
	}
	if e, err := ContainerEngine(c); err == nil && e.Embedded() {
		for _, err := range e.CheckRegistries(ctx) {
			lines = append(lines, err.Error())
		}
	}
	return lines
}

// listFilesBelow returns the files with one of the extensions below dir; none if that is no directory.
func listFilesBelow(dir string, extensions ...string) (paths []string) {
	if dir == "" {
		return nil
	}
	_ = filepath.WalkDir(dir+"/", func(path string, d fs.DirEntry, err error) error { // who reads them tells
		if err == nil && !d.IsDir() && userfile.HasExtension(path, extensions...) {
			paths = append(paths, path)
		}
		return nil
	})
	return paths
}

// listResolvConfs returns the file by which the cluster's DNS forwards, and the kubelet's if that is another.
func listResolvConfs(c Config) []string {
	paths := []string{"/etc/resolv.conf"}
	k, _ := c.readKubeletConfig(c.KubeletConfig, c.KubeletConfigDir) // listRefusedFiles tells
	if own := k.settings.ResolverConfig; own != nil && *own != "" {
		paths = append(paths, *own)
	}
	return slices.Compact(paths)
}

// adviseResolvConf returns why pods get no name server of a resolv.conf, "" if they do.
func adviseResolvConf(path string) string {
	const effect = "so pods may not resolve names outside the cluster"
	text, err := userfile.Read(path)
	if err != nil {
		return fmt.Sprintf("%v, %s", err, effect)
	}
	conf, _ := spec.ParseResolvConf(bytes.NewReader(text)) // it has the lines before one that is too long
	if slices.ContainsFunc(conf.Servers, func(s string) bool { _, err := netip.ParseAddr(s); return err == nil }) {
		return ""
	}
	return path + " has no line `nameserver ADDRESS`, " + effect
}

func findLoginsFile(c Config) string { return filepath.Join(c.DataDir, "kubelet", "config.json") }

// listYAMLFiles returns the files in upstream's formats that flags name, "" for one that is not given.
func listYAMLFiles(c Config) []string {
	paths := []string{c.KubeletConfig, c.CredentialConfig}
	if c.worker {
		return paths
	}
	paths = append(paths, c.SchedulerConfig, c.AuthenticationConfig, c.AuthorizationConfig, c.API.AdmissionFile, c.API.EncryptionFile)
	if c.API.Audit != nil {
		paths = append(paths, c.API.Audit.PolicyFile)
	}
	return paths
}

// listRefusedFiles returns a line for each file that a running daemon refuses, and goes on without.
// It names no cause, for upstream's decoders quote values.
func listRefusedFiles(ctx context.Context, c Config) (lines []string) {
	note := func(what string, err error) {
		if err != nil {
			lines = append(lines, what+" is refused: run `skein check` on that machine to see why")
		}
	}
	_, err := c.readKubeletConfig(c.KubeletConfig, c.KubeletConfigDir)
	note("the kubelet's configuration "+strings.TrimSpace(c.KubeletConfig+" "+c.KubeletConfigDir), err)
	_, err = credentials.ReadPlugins(c.CredentialConfig, c.CredentialBinDir)
	note(c.CredentialConfig, err)
	note("a file for logs-forward", c.Logs.Forward.Check())
	for _, err := range c.listRefusedStaticPods(ctx) {
		path, _, _ := strings.Cut(err.Error(), ": ")
		note("a static pod of "+path, err)
	}
	if c.worker {
		return lines
	}
	_, err = ReadSchedulerFile(c)
	note(c.SchedulerConfig, err)
	if c.AuthenticationConfig != "" {
		note(c.AuthenticationConfig, (&apiserver.Config{AuthenticationFile: c.AuthenticationConfig}).CheckFiles(ctx))
	}
	if c.AuthorizationConfig != "" {
		note(c.AuthorizationConfig, (&apiserver.Config{AuthorizationFile: c.AuthorizationConfig}).CheckFiles(ctx))
	}
	return lines
}

// WatchFiles tells report which of the administrator's files are not used, and whether logs-forward
// fails, or nil, whenever that changes, until ctx ends. While all is well it reads them only after
// one has changed. forwarder may be nil.
func WatchFiles(ctx context.Context, c Config, forwarder *forward.Health, report func(error)) error {
	k, _ := c.readKubeletConfig(c.KubeletConfig, c.KubeletConfigDir) // listRefusedFiles tells
	paths := append(listYAMLFiles(c), c.KubeletConfigDir, k.settings.StaticPodPath, findLoginsFile(c),
		c.Logs.Forward.CAFile, c.Logs.Forward.CertFile, c.Logs.Forward.KeyFile, c.Logs.Forward.HeadersFile, filepath.Join(c.DataDir, datadir.RegistryDir))
	paths = append(paths, listResolvConfs(c)...)
	var stamps []string
	for said := ""; ; {
		forwarding := forwarder.ListWarnings(time.Now())
		if now := stampFiles(paths, 2); said != "" || len(forwarding) > 0 || !slices.Equal(now, stamps) {
			stamps = now
			switch text := strings.Join(slices.Concat(listRefusedFiles(ctx, c), listUnusedFiles(ctx, c), forwarding), "; "); {
			case text == said || ctx.Err() != nil:
			case text == "":
				said = ""
				report(nil)
			default:
				said = text
				report(errors.New(text))
			}
		}
		if sleep.For(ctx, filesPeriod) != nil {
			return nil //nolint:nilerr // ctx has ended
		}
	}
}

// stampFiles returns a text for each path, and for each down to depth below it, that changes with the file.
func stampFiles(paths []string, depth int) (stamps []string) {
	for _, path := range paths {
		info, err := os.Stat(path)
		if err != nil {
			stamps = append(stamps, err.Error())
			continue
		}
		stamps = append(stamps, fmt.Sprintln(path, info.Size(), info.ModTime().UnixNano()))
		if !info.IsDir() || depth == 0 {
			continue
		}
		entries, _ := os.ReadDir(path) // who reads it tells
		for _, e := range entries {
			stamps = append(stamps, stampFiles([]string{filepath.Join(path, e.Name())}, depth-1)...)
		}
	}
	return stamps
}

// Advise says what will trouble the peer, though it can run.
func Advise(ctx context.Context, c Config) []string {
	selection, _ := controllers.Select(c.Controllers) // Complete has checked it
	return slices.Concat(preflight.Advise(ctx, ForPreflight(c)), c.adviseKubeletConfig(ctx), adviseFiles(ctx, c), selection.Notes())
}
