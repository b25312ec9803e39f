package cli

import (
	"slices"

	"github.com/spf13/cobra"
	"k8s.io/kubectl/pkg/util/templates"
)

// startHere opens the help of the root command.
const startHere = `Start here:
  skein up --detach     Create a cluster on a Linux machine, as root
  skein token create    Print a token and the command that adds another machine
  skein status          Show the cluster's health
  skein get pods -A     Run any kubectl command
  skein ui              Open the dashboard`

// groupCommands sorts our commands into the groups of the root's help. Those that no
// group names come last. Hidden commands join the last group too, so that the client,
// which hides many, prints no empty group.
func groupCommands(all []*cobra.Command) templates.CommandGroups {
	rest := slices.Clone(all)
	var groups templates.CommandGroups
	for _, g := range []struct {
		title string
		names []string
	}{
		{"Setup Commands:", []string{"up", "join", "check", "token", "lab"}},
		{"Operation Commands:", []string{"status", "ui", "image", "setting", "snapshot", "upgrade", "monitoring", "link"}},
		{"Peer Commands:", []string{"start", "stop", "promote", "demote", "witness", "leave", "remove", "recover", "reset"}},
		{"Security Commands:", []string{"kubeconfig", "ca", "service-account-key", "sealing-key"}},
	} {
		group := templates.CommandGroup{Message: g.title}
		for _, name := range g.names {
			if i := slices.IndexFunc(rest, func(cmd *cobra.Command) bool { return cmd.Name() == name && !cmd.Hidden }); i >= 0 {
				group.Commands = append(group.Commands, rest[i])
				rest = slices.Delete(rest, i, i+1)
			}
		}
		if len(group.Commands) > 0 {
			groups = append(groups, group)
		}
	}
	return append(groups, templates.CommandGroup{Message: "Other Commands:", Commands: rest})
}
