package write

import (
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/protocol"
)

// forwardControl sends an activation or a watermark through a forwarder. Callers hold mu.
func (w *Writer) forwardControl(now protocol.Time, out *transport.Outbox, s protocol.Send) error {
	m, err := w.client.Transport.Encode(out, w.control(s))
	if err != nil {
		return err
	}
	for s.Node = range w.forward(now, out, m, s).All() {
		if err := w.peers[s.Node].Send(now, out, w.control(s)); err != nil {
			return err
		}
	}
	return nil
}

// forward sends m through a forwarder if s asks for that. It returns the recipients of s that still
// need a direct message. Callers hold mu.
func (w *Writer) forward(
	now protocol.Time, out *transport.Outbox, m *transport.Message, s protocol.Send,
) protocol.Members {
	if s.Also != 0 {
		if reached := w.peers[s.Node].Forward(now, out, m, w.peers, s.Also); reached != 0 {
			return s.Also &^ reached
		}
	}
	return s.Also | 1<<s.Node
}
