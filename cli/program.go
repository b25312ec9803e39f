package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// nameProgram returns how a shell calls the program that was called as called:
// by its name alone if that leads to the same file.
func nameProgram(called string) string {
	name := filepath.Base(called)
	switch called {
	case "":
		return "skein"
	case name: // the shell has found it
		return name
	}
	found, err := exec.LookPath(name)
	if err != nil {
		return called
	}
	own, err := os.Stat(called)
	if err != nil {
		return called
	}
	if other, err := os.Stat(found); err != nil || !os.SameFile(own, other) {
		return called
	}
	return name
}

// spellCommands makes the commands in text, which stand in backquotes or $(), work when
// they are pasted: the program is perhaps not on the PATH.
func (c Config) spellCommands(text string) string {
	name := nameProgram(c.Program)
	return strings.NewReplacer("`skein ", "`"+name+" ", "&& skein ", "&& "+name+" ", "$(skein ", "$("+name+" ").Replace(text)
}
