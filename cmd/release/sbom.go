package main

import (
	"cmp"
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/url"
	"os/exec"
	"slices"
	"strings"
)

// component is one of CycloneDX 1.6.
type component struct {
	Type    string `json:"type"`
	Name    string `json:"name"`
	Version string `json:"version"`
	PURL    string `json:"purl,omitempty"`
}

// writeSBOM lists what is linked into the programs. Scanners that read only skein itself miss what is
// packed in it: runc, the shim and their libraries.
func writeSBOM(w io.Writer, version string, programs []string) error {
	all := map[string]component{}
	add := func(kind, name, version string) {
		purl := "pkg:" + kind + "/" + name + "@" + url.QueryEscape(version)
		all[purl] = component{"library", name, version, purl}
	}
	for _, path := range programs {
		info, err := buildinfo.ReadFile(path)
		if err != nil {
			return err
		}
		add("golang", "stdlib", strings.TrimPrefix(info.GoVersion, "go"))
		for _, m := range append(info.Deps, &info.Main) {
			if m = cmp.Or(m.Replace, m); m.Version != "(devel)" { // that is ours
				add("golang", m.Path, m.Version)
			}
		}
	}
	for _, name := range []string{"libc6", "libseccomp2"} { // runc has them
		installed, err := exec.Command("dpkg-query", "--show", "--showformat=${Version}\n", name).Output() //nolint:noctx // it is over at once
		if err != nil {
			return fmt.Errorf("find the version of %s: %w", name, err)
		}
		first, _, _ := strings.Cut(string(installed), "\n") // all architectures have the same
		add("deb", "debian/"+name, first)
	}
	var components []component
	for _, purl := range slices.Sorted(maps.Keys(all)) {
		components = append(components, all[purl])
	}
	out := json.NewEncoder(w)
	out.SetIndent("", " ")
	return out.Encode(map[string]any{
		"bomFormat": "CycloneDX", "specVersion": "1.6", "version": 1, "components": components,
		"metadata": map[string]any{"component": component{Type: "application", Name: "skein", Version: version}},
	})
}
