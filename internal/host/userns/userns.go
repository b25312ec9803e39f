// Package userns tells whether Skein itself runs in a user namespace, as it does in an
// unprivileged LXC or Incus container. Root has all capability bits there, but they do not
// cover what belongs to the whole machine.
//
// Its invariant: it changes nothing.
package userns

import "golang.org/x/sys/unix"

// initialInode is the fixed inode number of the kernel's initial user namespace
// (PROC_USER_INIT_INO).
const initialInode = 0xEFFFFFFD

// Inside reports whether this process is in a user namespace other than the initial one.
func Inside() bool {
	var st unix.Stat_t
	return unix.Stat("/proc/self/ns/user", &st) == nil && st.Ino != initialInode
}
