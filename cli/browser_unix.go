//go:build unix

package cli

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"os/user"
	"runtime"
	"strconv"
	"syscall"

	"skein.dev/skein/dashboard"
)

// hasBrowser reports whether a browser can be opened here.
func hasBrowser() bool {
	return runtime.GOOS == "darwin" || cmp.Or(os.Getenv("BROWSER"), os.Getenv("DISPLAY"), os.Getenv("WAYLAND_DISPLAY")) != ""
}

// openBrowser starts the user's browser with the page; under sudo that of the user who called sudo.
func openBrowser(ctx context.Context, ui *dashboard.Local) error {
	opener := "xdg-open"
	if runtime.GOOS == "darwin" {
		opener = "open"
	}
	cmd := exec.CommandContext(context.WithoutCancel(ctx), cmp.Or(os.Getenv("BROWSER"), opener), ui.URL())
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // Ctrl-C is not for the browser
	uid := os.Getuid()
	if caller, err := user.LookupId(os.Getenv("SUDO_UID")); err == nil && uid == 0 {
		uid, _ = strconv.Atoi(caller.Uid) // numbers on Unix
		gid, _ := strconv.Atoi(caller.Gid)
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
		cmd.Env = append(os.Environ(), "HOME="+caller.HomeDir, "USER="+caller.Username, "XDG_RUNTIME_DIR=/run/user/"+caller.Uid)
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	ui.ExpectBrowser(uid)
	go func() { _ = cmd.Wait() }() // the browser may outlive us
	return nil
}
