package hosts

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

const (
	tunDevice         = "/dev/net/tun"
	maxDelayedPackets = 1 << 16
)

// Delay delays the packets from and to an address, by routing them through this process.
func (n *Network) Delay(ctx context.Context, address string, eachWay time.Duration) error {
	tun, err := openTUN("delay")
	if err != nil {
		return fmt.Errorf("create a TUN device: %w", err)
	}
	done := make(chan error, 1)
	go func() { done <- echoPackets(tun, eachWay) }()
	n.faults.add(func() error {
		time.Sleep(2 * eachWay) // deliver the queued packets
		closeErr := tun.Close()
		return errors.Join(closeErr, <-done)
	})
	if err := execute(ctx, "link set dev delay txqueuelen 10000 up\nroute add default dev delay table 100", "ip", "-batch", "-"); err != nil {
		return err
	}
	for _, rule := range []string{
		"priority 1 iif delay table main",
		"priority 2 iif lo table main",
		"priority 3 from " + address + " table 100",
		"priority 4 to " + address + " table 100",
	} {
		if err := n.faults.change(ctx, "ip rule add "+rule, "ip rule delete "+rule); err != nil {
			return err
		}
	}
	return nil
}

// openTUN creates a network device that exists until the file is closed.
func openTUN(name string) (*os.File, error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	fd, err := unix.Open(tunDevice, unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), tunDevice), nil
}

// echoPackets returns each packet to the kernel after a delay, until the device is closed.
func echoPackets(tun *os.File, delay time.Duration) (err error) {
	type packet struct {
		data []byte
		due  time.Time
	}
	queue := make(chan packet, maxDelayedPackets)
	var readErr error
	go func() {
		defer close(queue)
		buffer := make([]byte, 1<<16)
		for {
			var size int
			if size, readErr = tun.Read(buffer); readErr != nil {
				return
			}
			queue <- packet{bytes.Clone(buffer[:size]), time.Now().Add(delay)}
		}
	}()
	delayed := false
	for p := range queue {
		time.Sleep(time.Until(p.due))
		if _, writeErr := tun.Write(p.data); writeErr != nil && !errors.Is(writeErr, os.ErrClosed) {
			err = writeErr
		}
		delayed = delayed || p.data[0]>>4 == 4 // the kernel sends some IPv6 packets on every new device
	}
	if !errors.Is(readErr, os.ErrClosed) {
		return readErr
	}
	if !delayed {
		return errors.New("no packet was delayed")
	}
	return err
}
