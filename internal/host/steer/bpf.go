package steer

import (
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The calls of bpf(2), each with its member of union bpf_attr. A BPF library would add much to
// the size of the guard, which is locked in memory.

func createSocketMap() (int, error) {
	return callBPF(unix.BPF_MAP_CREATE, &struct{ kind, keySize, valueSize, entries uint32 }{unix.BPF_MAP_TYPE_SOCKMAP, 4, 8, 1})
}

func putSocket(sockets, socket int) error {
	var pins runtime.Pinner
	defer pins.Unpin()
	_, err := callBPF(unix.BPF_MAP_UPDATE_ELEM, &struct {
		sockets, _        uint32
		key, value, flags uint64
	}{sockets: uint32(sockets), key: pinAddress(&pins, new(uint32)), value: pinAddress(&pins, new(uint64(socket))), flags: unix.BPF_ANY})
	return err
}

func loadProgram(code []instruction) (int, error) {
	var pins runtime.Pinner
	defer pins.Unpin()
	attr := struct {
		kind, length  uint32
		code, license uint64
		_             [24]byte // the verifier's log, kernel version, flags
		name          [16]byte
		_, attachType uint32
	}{
		kind: unix.BPF_PROG_TYPE_SK_LOOKUP, length: uint32(len(code)), attachType: unix.BPF_SK_LOOKUP,
		code: pinAddress(&pins, &code[0]), license: pinAddress(&pins, new(byte)),
	}
	copy(attr.name[:], "skein_steer")
	return callBPF(unix.BPF_PROG_LOAD, &attr)
}

// attachProgram returns a link of the program to the network namespace of the calling thread.
func attachProgram(program int) (int, error) {
	namespace, err := unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	defer unix.Close(namespace)
	return callBPF(unix.BPF_LINK_CREATE, &struct{ program, target, attachType, flags uint32 }{uint32(program), uint32(namespace), unix.BPF_SK_LOOKUP, 0})
}

func pinObject(object int, path string) error {
	name, err := unix.BytePtrFromString(path)
	if err != nil {
		return err
	}
	var pins runtime.Pinner
	defer pins.Unpin()
	_, err = callBPF(unix.BPF_OBJ_PIN, &struct {
		path          uint64
		object, flags uint32
	}{pinAddress(&pins, name), uint32(object), 0})
	return err
}

// pinAddress returns the address of p, which stays valid until pins is unpinned.
func pinAddress[T any](pins *runtime.Pinner, p *T) uint64 {
	pins.Pin(p)
	return uint64(uintptr(unsafe.Pointer(p)))
}

func callBPF[T any](command uintptr, attr *T) (int, error) {
	for {
		result, _, errno := unix.Syscall(unix.SYS_BPF, command, uintptr(unsafe.Pointer(attr)), unsafe.Sizeof(*attr))
		if errno == 0 {
			return int(result), nil
		}
		if errno != unix.EAGAIN { // the verifier gives up when a signal arrives
			return 0, errno
		}
	}
}
