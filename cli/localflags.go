package cli

import (
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericclioptions"

	"skein.dev/skein/api/hint"
)

// machineOnly marks commands that act on this machine and ask no cluster.
const machineOnly = "skein_machine_only"

// onMachine marks cmd and the commands below it as [machineOnly].
func onMachine(cmd *cobra.Command) *cobra.Command {
	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}
	cmd.Annotations[machineOnly] = ""
	for _, sub := range cmd.Commands() {
		onMachine(sub)
	}
	return cmd
}

// refuseClusterFlags fails if the command line names a cluster to a command that
// asks none. All commands inherit these flags from kubectl's: `skein stop
// --kubeconfig FILE` would stop this machine's peer, whatever FILE leads to.
func refuseClusterFlags(cmd *cobra.Command) (err error) {
	if _, ok := cmd.Annotations[machineOnly]; !ok {
		return nil
	}
	cluster := pflag.NewFlagSet("", pflag.ContinueOnError)
	genericclioptions.NewConfigFlags(true).AddFlags(cluster)
	cmd.InheritedFlags().VisitAll(func(f *pflag.Flag) {
		if !f.Changed || cluster.Lookup(f.Name) == nil || err != nil {
			return
		}
		remedy := "leave it out"
		if f.Name == "kubeconfig" && cmd.Flags().Lookup("kubeconfig-out") != nil {
			remedy = "--kubeconfig-out says where the administrator's kubeconfig is written"
		}
		err = hint.Add(fmt.Errorf("--%s: `%s` acts on this machine and does not contact a cluster", f.Name, cmd.CommandPath()), remedy)
	})
	return err
}
