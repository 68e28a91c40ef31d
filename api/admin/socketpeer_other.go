//go:build !linux

package admin

import "errors"

func peerOfSocket(int) (socketPeer, error) { return socketPeer{}, errors.ErrUnsupported }
