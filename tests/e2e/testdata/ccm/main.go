// Command ccm is upstream's cloud-controller-manager, as every cloud builds it, for the provider at the
// socket that --cloud-provider names. It is below testdata so that only its test compiles it.
package main

import (
	"context"
	"log"
	"os"

	cloudprovider "k8s.io/cloud-provider"
	"k8s.io/cloud-provider/app"
	"k8s.io/cloud-provider/app/config"
	"k8s.io/cloud-provider/names"
	"k8s.io/cloud-provider/options"
	"k8s.io/component-base/cli"
	"k8s.io/component-base/cli/flag"

	"skein.dev/skein/cloud/rpc"
)

func main() {
	flags, err := options.NewCloudControllerManagerOptions()
	if err != nil {
		log.Fatal(err)
	}
	dial := func(c *config.CompletedConfig) cloudprovider.Interface {
		provider, err := rpc.Dial(context.Background(), c.ComponentConfig.KubeCloudShared.CloudProvider.Name)
		if err != nil {
			log.Fatal(err)
		}
		return provider
	}
	os.Exit(cli.Run(app.NewCloudControllerManagerCommand(flags, dial, app.DefaultInitFuncConstructors, names.CCMControllerAliases(), flag.NamedFlagSets{}, nil)))
}
