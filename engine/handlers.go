package engine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/fsnotify/fsnotify"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/internal/userfile"
)

const (
	// settleTime is the wait after a change of the drop-ins, in which its author ends it.
	settleTime = time.Second
	// recheckTime is the wait before drop-ins with a problem are read again: a missing program
	// may have been installed, the last pod of a handler may have gone.
	recheckTime = time.Minute
	// answerTime is how long a handler's program may take to tell its features, and containerd to list its pods.
	answerTime = 10 * time.Second
)

// handlersPath returns the file with the handlers that containerd has. It outlives a reboot, as
// the pods' records do.
func (e *Engine) handlersPath() string { return filepath.Join(e.cfg.DataDir, "handlers.toml") }

// FollowDropIns gives the embedded containerd the runtime handlers of the drop-in files, until
// ctx ends. It calls restart when containerd must read its configuration again, and report with
// what is wrong in the files, or nil. All that is right in them counts all the same.
func (e *Engine) FollowDropIns(ctx context.Context, restart func(context.Context) error, report func(error)) error {
	watcher, err := fsnotify.NewWatcher()
	if err != nil {
		return fmt.Errorf("watch drop-ins: %w", err)
	}
	defer watcher.Close()
	due := time.NewTimer(0)
	defer due.Stop()
	told := ""
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-watcher.Events:
			due.Reset(settleTime)
			continue
		case <-watcher.Errors: //nolint:errcheck // events were lost, so all files are read
		case <-due.C:
		}
		// Each time: the directory may have been replaced.
		if err := errors.Join(atomicfile.MkdirAll(e.cfg.DropInDir, 0o755), watcher.Add(e.cfg.DropInDir)); err != nil {
			return fmt.Errorf("watch drop-ins: %w", err)
		}
		problems, err := e.syncHandlers(ctx, restart)
		if ctx.Err() != nil {
			return nil // what was cut off says nothing about the files
		}
		if err != nil {
			return err
		}
		text := strings.Join(problems, "; ")
		if text != "" {
			due.Reset(recheckTime)
		}
		switch text {
		case told:
		case "":
			report(nil)
		default:
			e.log.ErrorContext(ctx, "some containerd drop-ins cannot be applied as written", "problems", text)
			report(errors.New(text))
		}
		told = text
	}
}

// syncHandlers reads the drop-ins and has containerd restarted if they change its handlers.
func (e *Engine) syncHandlers(ctx context.Context, restart func(context.Context) error) (problems []string, err error) {
	have, err := os.ReadFile(e.handlersPath())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read runtime handlers: %w", err)
	}
	set, ignored, problems := e.readDropIns(ctx)
	loaded, _ := parseDropIn(have, e.makeSettings()) // a damaged file has none, and is replaced
	problems = append(problems, e.keepUsedHandlers(ctx, loaded.Handlers, set.Handlers)...)
	want, err := renderHandlers(set)
	if err != nil || ctx.Err() != nil {
		return nil, errors.Join(err, ctx.Err())
	}
	// The mark outlives a daemon that is killed between the two steps.
	unread := filepath.Join(e.cfg.StateDir, "handlers.unread")
	if !bytes.Equal(have, want) {
		if err := atomicfile.Write(unread, nil, 0o600); err != nil {
			return nil, fmt.Errorf("mark runtime handlers: %w", err)
		}
		if err := e.writeHandlers(want); err != nil {
			return nil, fmt.Errorf("write runtime handlers: %w", err)
		}
	} else if _, err := os.Stat(unread); errors.Is(err, fs.ErrNotExist) {
		return problems, nil
	}
	e.log.InfoContext(ctx, "restarting containerd because the runtime handlers changed", "handlers", slices.Sorted(maps.Keys(set.Handlers)), "ignoredSettings", ignored)
	if err := restart(ctx); err != nil {
		return nil, fmt.Errorf("restart containerd: %w", err)
	}
	return problems, os.Remove(unread)
}

// writeHandlers replaces the file of handlers, and the configuration that imports it: that of an
// older version does not.
func (e *Engine) writeHandlers(text []byte) error {
	if text == nil {
		return atomicfile.Remove(e.handlersPath())
	}
	return errors.Join(atomicfile.WriteSynced(e.handlersPath(), text, 0o600), e.writeConfig())
}

// readDropIns returns the handlers that can be used, of all files in the order of their names;
// of two with one name the later counts.
func (e *Engine) readDropIns(ctx context.Context) (set handlerSet, ignored, problems []string) {
	set.Handlers = map[string]handler{}
	files, err := os.ReadDir(e.cfg.DropInDir)
	if err != nil {
		return set, nil, []string{err.Error()}
	}
	for _, f := range files {
		if !userfile.HasExtension(f.Name(), ".toml") {
			continue
		}
		d, err := e.readDropIn(ctx, filepath.Join(e.cfg.DropInDir, f.Name()))
		if err != nil {
			problems = append(problems, f.Name()+": "+err.Error())
			continue
		}
		for _, err := range d.refused {
			problems = append(problems, f.Name()+": "+err.Error())
		}
		maps.Copy(set.Handlers, d.Handlers)
		ignored = append(ignored, d.ignored...)
		if d.Default != "" {
			set.Default = d.Default
		}
	}
	if _, ok := set.Handlers[set.Default]; !ok {
		if set.Default != "" && set.Default != ownHandler {
			problems = append(problems, fmt.Sprintf("default_runtime_name %s: no such handler, using %s", set.Default, ownHandler))
		}
		set.Default = ""
	}
	return set, ignored, problems
}

// readDropIn reads one file, and refuses the handlers whose programs do not answer.
func (e *Engine) readDropIn(ctx context.Context, path string) (dropIn, error) {
	text, err := userfile.Read(path)
	if err != nil {
		return dropIn{}, err
	}
	d, err := parseDropIn(text, e.makeSettings())
	for _, name := range slices.Sorted(maps.Keys(d.Handlers)) {
		if err := e.tryPrograms(ctx, d.Handlers[name]); err != nil {
			d.refused = append(d.refused, fmt.Errorf("handler %s: %w", name, err))
			delete(d.Handlers, name)
		}
	}
	return d, err
}

// errHangs refuses a program for which containerd would wait for ever, without serving anybody.
var errHangs = errors.New("it does not exit")

// tryPrograms returns an error if a program of the handler is missing or hangs. That it fails
// means nothing: older ones do not know the question.
func (e *Engine) tryPrograms(ctx context.Context, h handler) error {
	for _, argv := range h.listCommands() {
		path, err := e.findProgram(argv[0])
		if err != nil {
			return err
		}
		limit, cancel := context.WithTimeout(ctx, answerTime)
		cmd := exec.CommandContext(limit, path, argv[1:]...)
		cmd.Env = []string{"PATH=" + e.searchPath()}
		if cmd.Run() != nil && limit.Err() != nil {
			err = fmt.Errorf("%s %s: %w", path, argv[1], errHangs)
		}
		cancel()
		if err != nil {
			return err
		}
	}
	return nil
}

// findProgram returns the file that containerd runs for a name.
func (e *Engine) findProgram(name string) (string, error) {
	if filepath.IsAbs(name) {
		return exec.LookPath(name)
	}
	for _, dir := range filepath.SplitList(e.searchPath()) {
		if path, err := exec.LookPath(filepath.Join(dir, name)); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("%s is not in %s", name, systemPath)
}

// keepUsedHandlers adds to wanted the loaded handlers that pods still have: a containerd that
// starts without their handler forgets their containers, which would then run twice.
func (e *Engine) keepUsedHandlers(ctx context.Context, loaded, wanted map[string]handler) (problems []string) {
	for _, name := range slices.Sorted(maps.Keys(loaded)) {
		if _, ok := wanted[name]; ok {
			continue
		}
		used, err := e.isHandlerUsed(ctx, name)
		if err != nil { // containerd may wait for this very handler
			used = !errors.Is(e.tryPrograms(ctx, loaded[name]), errHangs)
		}
		if used {
			wanted[name] = loaded[name]
			problems = append(problems, "handler "+name+" is left unchanged until its pods are gone")
		}
	}
	return problems
}

func (e *Engine) isHandlerUsed(ctx context.Context, name string) (used bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	if err := e.waitUntilReady(ctx); err != nil {
		return false, err
	}
	err = e.withRuntimeService(func(c runtimeapi.RuntimeServiceClient) error {
		all, err := c.ListPodSandbox(ctx, &runtimeapi.ListPodSandboxRequest{})
		used = slices.ContainsFunc(all.GetItems(), func(s *runtimeapi.PodSandbox) bool { return s.GetRuntimeHandler() == name })
		return err
	})
	return used, err
}
