package nbd

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

const (
	serverMagic      uint64 = 0x4e42444d41474943 // NBDMAGIC
	optionMagic      uint64 = 0x49484156454f5054 // IHAVEOPT
	optionReplyMagic uint64 = 0x3e889045565a9

	handshakeFlags uint16 = 1<<0 | 1<<1               // fixed newstyle, no zeroes
	exportFlags    uint16 = 1<<0 | 1<<2 | 1<<3 | 1<<6 // has flags, flush, FUA, write zeroes
	readOnlyFlag   uint16 = 1 << 1

	optionExportName uint32 = 1
	optionGo         uint32 = 7
	maxOptionLength         = 8192

	replyAck         uint32 = 1
	replyInfo        uint32 = 3
	replyUnsupported uint32 = 1<<31 | 1

	infoExport    uint16 = 0
	infoBlockSize uint16 = 3
)

type greeting struct {
	Magic, OptionMagic uint64
	Flags              uint16
}

type option struct {
	Magic        uint64
	Kind, Length uint32
}

// Accept is the server's side of the handshake, for one writable export of any name. It declines
// structured replies and every other extension.
func Accept(conn io.ReadWriter, size int64) error {
	if _, err := conn.Write(encodeFields(greeting{serverMagic, optionMagic, handshakeFlags})); err != nil {
		return fmt.Errorf("greet NBD client: %w", err)
	}
	if _, err := io.CopyN(io.Discard, conn, 4); err != nil {
		return fmt.Errorf("read NBD client's flags: %w", err)
	}
	for {
		kind, err := readOption(conn)
		if err != nil {
			return fmt.Errorf("read NBD option: %w", err)
		}
		answer := encodeOptionReply(kind, replyUnsupported)
		if kind == optionGo {
			answer = encodeFields(
				encodeOptionReply(kind, replyInfo, infoExport, size, exportFlags),
				encodeOptionReply(kind, replyInfo, infoBlockSize, []uint32{512, 4096, MaxLength}),
				encodeOptionReply(kind, replyAck))
		}
		if _, err := conn.Write(answer); err != nil {
			return fmt.Errorf("answer NBD option: %w", err)
		}
		if kind == optionGo {
			return nil
		}
	}
}

// Connect is the client's side of the handshake. It returns the size of the default export, which
// must take all that [Accept] offers.
func Connect(conn io.ReadWriter) (int64, error) {
	var hello greeting
	if err := binary.Read(conn, binary.BigEndian, &hello); err != nil {
		return 0, fmt.Errorf("read NBD greeting: %w", err)
	}
	if hello.Magic != serverMagic || hello.OptionMagic != optionMagic || hello.Flags&handshakeFlags != handshakeFlags {
		return 0, fmt.Errorf("unexpected NBD greeting %x", hello)
	}
	if _, err := conn.Write(encodeFields(uint32(handshakeFlags), option{optionMagic, optionExportName, 0})); err != nil {
		return 0, fmt.Errorf("ask for NBD export: %w", err)
	}
	var export struct {
		Size  int64
		Flags uint16
	}
	if err := binary.Read(conn, binary.BigEndian, &export); err != nil {
		return 0, fmt.Errorf("read NBD export: %w", err)
	}
	if export.Flags&(exportFlags|readOnlyFlag) != exportFlags {
		return 0, fmt.Errorf("NBD export with flags %#x cannot be written and flushed", export.Flags)
	}
	return export.Size, nil
}

// readOption returns the kind of the next option, and skips its data.
func readOption(r io.Reader) (uint32, error) {
	var o option
	if err := binary.Read(r, binary.BigEndian, &o); err != nil {
		return 0, err
	}
	if o.Magic != optionMagic || o.Length > maxOptionLength {
		return 0, errors.New("malformed header")
	}
	_, err := io.CopyN(io.Discard, r, int64(o.Length))
	return o.Kind, err
}

func encodeOptionReply(option, kind uint32, fields ...any) []byte {
	data := encodeFields(fields...)
	return encodeFields(optionReplyMagic, option, kind, uint32(len(data)), data)
}

// encodeFields joins values of fixed size in network byte order.
func encodeFields(fields ...any) []byte {
	var b bytes.Buffer
	for _, field := range fields {
		if err := binary.Write(&b, binary.BigEndian, field); err != nil {
			panic(err)
		}
	}
	return b.Bytes()
}
