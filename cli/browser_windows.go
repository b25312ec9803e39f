package cli

import (
	"context"
	"os"
	"os/exec"

	"skein.dev/skein/dashboard"
)

// hasBrowser reports whether a browser can be opened here.
func hasBrowser() bool { return true }

// openBrowser starts the user's browser with the page. It signs in with the printed code, because
// the dashboard cannot tell on Windows which user a connection belongs to.
func openBrowser(ctx context.Context, ui *dashboard.Local) error {
	argv := []string{"rundll32", "url.dll,FileProtocolHandler", ui.URL()}
	if browser := os.Getenv("BROWSER"); browser != "" {
		argv = []string{browser, ui.URL()}
	}
	cmd := exec.CommandContext(context.WithoutCancel(ctx), argv[0], argv[1:]...)
	if err := cmd.Start(); err != nil {
		return err
	}
	return cmd.Process.Release() // the browser may outlive us
}
