package steer

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

// instruction is the kernel's struct bpf_insn on a little-endian machine.
type instruction struct {
	op        uint8
	registers uint8 // the source in the upper half, the destination in the lower
	offset    int16
	value     int32
}

// Offsets in the kernel's struct bpf_sk_lookup.
const (
	fieldFamily    = 8
	fieldProtocol  = 12
	fieldLocalIPv4 = 40
	fieldLocalIPv6 = 44
	fieldLocalPort = 60
)

// Numbers of the kernel's helper functions, and the verdict that lets the lookup go on.
const (
	helperMapLookup     = 1
	helperSocketRelease = 86
	helperSocketAssign  = 124
	verdictPass         = 1
)

// comparison is a field of the lookup and the value that it must have.
type comparison struct {
	field int16
	value uint32
}

// assembleProgram returns this program:
//
//	if the lookup is for protocol and address {
//		if socket := sockets[0]; socket != nil {
//			assign(lookup, socket)
//			release(socket)
//		}
//	}
//	return pass
func assembleProgram(protocol int, address netip.AddrPort, sockets int) []instruction {
	const lookup, socket, stack = 6, 7, 10 // registers
	move := func(to, from uint8) instruction {
		return instruction{op: unix.BPF_ALU64 | unix.BPF_MOV | unix.BPF_X, registers: from<<4 | to}
	}
	set := func(to uint8, value int32) instruction {
		return instruction{op: unix.BPF_ALU64 | unix.BPF_MOV | unix.BPF_K, registers: to, value: value}
	}
	call := func(helper int32) instruction { return instruction{op: unix.BPF_JMP | unix.BPF_CALL, value: helper} }

	// It is built from the end, because every jump skips all that follows it.
	body := []instruction{
		move(socket, 0), move(1, lookup), move(2, socket), set(3, 0), call(helperSocketAssign),
		move(1, socket), call(helperSocketRelease),
	}
	body = slices.Concat([]instruction{
		{op: unix.BPF_ST | unix.BPF_MEM | unix.BPF_W, registers: stack, offset: -4}, // the key, 0
		move(2, stack),
		{op: unix.BPF_ALU64 | unix.BPF_ADD | unix.BPF_K, registers: 2, value: -4},
		{op: unix.BPF_LD | unix.BPF_IMM | unix.BPF_DW, registers: unix.BPF_PSEUDO_MAP_FD<<4 | 1, value: int32(sockets)},
		{}, // the upper half of that operand
		call(helperMapLookup),
		{op: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, offset: int16(len(body))},
	}, body)
	for _, c := range slices.Backward(listComparisons(protocol, address)) {
		body = slices.Concat([]instruction{
			{op: unix.BPF_LDX | unix.BPF_MEM | unix.BPF_W, registers: lookup<<4 | 2, offset: c.field},
			{op: unix.BPF_JMP32 | unix.BPF_JNE | unix.BPF_K, registers: 2, offset: int16(len(body)), value: int32(c.value)},
		}, body)
	}
	return slices.Concat([]instruction{move(lookup, 1)}, body, []instruction{set(0, verdictPass), {op: unix.BPF_JMP | unix.BPF_EXIT}})
}

// listComparisons has the port first, which rules out nearly all lookups.
func listComparisons(protocol int, address netip.AddrPort) []comparison {
	family, field := uint32(unix.AF_INET), int16(fieldLocalIPv4)
	if address.Addr().Is6() {
		family, field = unix.AF_INET6, fieldLocalIPv6
	}
	all := []comparison{{fieldLocalPort, uint32(address.Port())}, {fieldProtocol, uint32(protocol)}, {fieldFamily, family}}
	for word := range slices.Chunk(address.Addr().AsSlice(), 4) {
		all = append(all, comparison{field, binary.NativeEndian.Uint32(word)})
		field += 4
	}
	return all
}
