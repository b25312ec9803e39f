package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/dashboard"
)

// uiFlags holds the flags of `skein ui`.
type uiFlags struct {
	port    int
	browser bool
}

func newUI(c Config) *cobra.Command {
	var f uiFlags
	cmd := &cobra.Command{
		Use:   "ui",
		Short: "Open the dashboard in a browser, signed in as the user of the kubeconfig",
		Long: "ui serves the dashboard on this machine's loopback until it is interrupted, and opens it with $BROWSER or xdg-open. " +
			"The credentials stay in this process. Any other browser, one at the end of an SSH tunnel too, signs in with the code that is printed.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return c.serveUI(cmd.Context(), f) },
	}
	cmd.Flags().IntVar(&f.port, "port", 0, "port on the loopback (default: a free one)")
	cmd.Flags().BoolVar(&f.browser, "browser", true, "open a browser, if there is a display or $BROWSER")
	return cmd
}

// serveUI serves the dashboard until ctx ends.
func (c Config) serveUI(ctx context.Context, f uiFlags) error {
	if f.port < 0 || f.port > 65535 {
		return hint.Add(fmt.Errorf("port %d: must be between 1 and 65535", f.port), "without --port a free one is taken")
	}
	local, cluster, err := c.configureUI(ctx)
	if err != nil {
		return err
	}
	local.Port = f.port
	local.ShowCode = func(code string) {
		_, _ = fmt.Fprintf(c.Streams.ErrOut, "code for a browser that asks for one: %s\n", code)
	}
	ui, err := dashboard.OpenLocal(ctx, local)
	if err != nil {
		return hint.Add(fmt.Errorf("serve the dashboard: %w", err), "--port names another port")
	}
	if _, err := fmt.Fprintln(c.Streams.Out, ui.URL()); err != nil {
		return errors.Join(err, ui.Close())
	}
	_, _ = fmt.Fprintf(c.Streams.ErrOut, "serving the dashboard of %s until Ctrl-C\n", cluster)
	if f.browser && hasBrowser() {
		if err := openBrowser(ctx, ui); err != nil {
			_, _ = fmt.Fprintf(c.Streams.ErrOut, "warning: open a browser: %v\n", err)
		}
	}
	return ui.Run(ctx)
}

// configureUI returns how the dashboard reaches the cluster, and what people call that. It fails
// if the cluster does not answer, or refuses the credentials.
func (c Config) configureUI(ctx context.Context) (local dashboard.LocalConfig, cluster string, err error) {
	cfg, err := c.clientConfig()
	if err != nil {
		return local, "", err
	}
	client, err := discovery.NewDiscoveryClientForConfig(cfg)
	if err != nil {
		return local, "", fmt.Errorf("make client: %w", err)
	}
	if err := client.RESTClient().Get().AbsPath("/api").Timeout(statusTimeout).Do(ctx).Error(); err != nil && !apierrors.IsForbidden(err) {
		return local, "", c.explainRefusal(cfg, meshRequest{what: "reach the cluster", hint: "`skein status` shows the cluster's health"}, nil, err)
	}
	if local.Server, _, err = rest.DefaultServerUrlFor(cfg); err != nil {
		return local, "", fmt.Errorf("kubeconfig: %w", err)
	}
	if local.Transport, err = rest.TransportFor(cfg); err != nil {
		return local, "", fmt.Errorf("make client: %w", err)
	}
	// "default" is also what a kubeconfig says that names none.
	if namespace, given, err := c.target.flags.ToRawKubeConfigLoader().Namespace(); err == nil && (given || namespace != "default") {
		local.Namespace = namespace
	}
	return local, nameCluster(cfg), nil
}
