package doctor

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

const (
	// Zones are kilometres apart, so a round trip between them takes longer than nearRTT. Within a
	// zone, it is shorter than farRTT.
	nearRTT = 150 * time.Microsecond
	farRTT  = 500 * time.Microsecond
	// A round trip above slowRTT is longer than those within a region.
	slowRTT = 5 * time.Millisecond
	// A skew above warnSkew makes the logs of different hosts hard to compare. Above maxSkew, nodes
	// refuse new credentials.
	warnSkew = time.Second
	maxSkew  = 5 * time.Minute

	syncClock = "timedatectl set-ntp true, or start chrony"
)

// Network judges measured paths. A sound path between two nodes gets no finding of its own, because
// the number of such paths grows with the square of the cluster's size.
func Network(paths []Path) (findings []Finding) {
	for _, p := range paths {
		for _, f := range p.judge() {
			if p.From == "" || f.Severity != OK {
				findings = append(findings, f.On(p.To))
			}
		}
	}
	return append(findings, zones(paths)...)
}

func (p *Path) judge() []Finding {
	from := cmp.Or(p.From, "this host")
	if p.Error != "" {
		return []Finding{Found(Problem, "reach", "%s cannot reach the node: %s", from, p.Error).
			WithFix("allow TCP from %s to the node's port, and check the node's --advertise", from)}
	}
	var findings []Finding
	if p.From == "" { // the skews against one host imply those between the nodes
		findings = append(findings, p.judgeSkew())
	}
	if len(p.SilentPorts) > 0 {
		ports := strings.ReplaceAll(strings.Trim(fmt.Sprint(p.SilentPorts), "[]"), " ", ", ")
		findings = append(findings, Found(Warning, "udp",
			"the node answers %s by TCP, but not on UDP port %s; appends fall back to TCP, which is slower",
			from, ports).WithFix("allow UDP in both directions, for example on the node: "+
			"nft add rule inet filter input udp dport '{ %s }' accept", ports))
	}
	if p.RTT > 0 {
		findings = append(findings, p.judgeRoundTrip(from))
	}
	if p.MTU > 0 {
		findings = append(findings, p.judgeMTU(from))
	}
	if p.Incomplete != "" || p.MTU == 0 {
		findings = append(findings, Found(Unchecked, "mtu", "the path from %s was not measured completely: %s",
			from, cmp.Or(p.Incomplete, errSilent.Error())))
	}
	return findings
}

func (p *Path) judgeRoundTrip(from string) Finding {
	f := Found(OK, "udp", "a round trip from %s takes %v at best and %v in the median, which is added to each "+
		"commit from there that needs this node; %d of %d echoes were lost",
		from, brief(p.RTT), brief(p.MedianRTT), p.Lost, p.Sent)
	f.Measured = map[string]int64{"rtt_us": p.RTT.Microseconds(), "lost": int64(p.Lost), "sent": int64(p.Sent)}
	var fixes []string
	if p.From == "" && p.RTT > slowRTT { // between nodes, the check of the zones judges the distance
		f = f.raised(Warning, fmt.Sprintf("one at a time, at most %.0f such commits per second are possible",
			1/p.RTT.Seconds()))
		fixes = append(fixes, "run the writer nearer to the nodes, or find the slow link with 'mtr "+p.Address+
			"'; 'btrlog bench' measures the commits")
	}
	if p.Lost > 1 {
		f = f.raised(Warning, "each loss delays an append")
		fixes = append(fixes, "find the drops with 'nstat -az UdpRcvbufErrors' and 'ip -s link' on both hosts")
	}
	return f.WithFix("%s", strings.Join(fixes, "; "))
}

func (p *Path) judgeMTU(from string) Finding {
	f := Found(OK, "mtu", "packets of up to %d bytes from %s arrive unfragmented, and the route assumes %d",
		p.MTU, from, p.RouteMTU)
	f.Measured = map[string]int64{"mtu_bytes": int64(p.MTU), "route_mtu_bytes": int64(p.RouteMTU)}
	const lower = "raise the MTU of the narrow link, or run on %s: ip link set dev DEVICE mtu %d ('%s' names DEVICE)"
	fix := fmt.Sprintf(lower, from, p.MTU, "ip route get "+p.Address)
	switch {
	case p.MTU < p.RouteMTU && !p.Reported:
		return f.raised(Problem, "larger packets vanish without an ICMP error, so large appends stall").
			WithFix("%s", fix)
	case p.ReturnMTU > 0:
		f.Measured["return_mtu_bytes"] = int64(p.ReturnMTU)
		return f.raised(Problem, fmt.Sprintf("replies above %d bytes vanish on the way back", p.ReturnMTU)).
			WithFix(lower, p.To, p.ReturnMTU, "ip route")
	case p.MTU < p.RouteMTU:
		return f.raised(Warning, "a router reports the limit, so larger datagrams are first lost and then fragmented").
			WithFix("%s", fix)
	}
	return f
}

func (p *Path) judgeSkew() Finding {
	side := "ahead of"
	if p.Skew < 0 {
		side = "behind"
	}
	f := Found(OK, "clock_skew", "the node's clock is %v %s this host's, give or take %v",
		brief(p.Skew.Abs()), side, brief(p.SkewError))
	f.Measured = map[string]int64{"skew_us": p.Skew.Microseconds(), "error_us": p.SkewError.Microseconds()}
	switch least := p.Skew.Abs() - p.SkewError; {
	case least > maxSkew:
		f = f.raised(Problem, "new certificates and tokens are refused; records are not at risk")
	case least > warnSkew:
		f = f.raised(Warning, "timestamps and the expiry of credentials differ; records are not at risk")
	default:
		return f
	}
	return f.WithFix("on both hosts: " + syncClock)
}

// zones compares the round trips between nodes with the zones that the nodes claim.
func zones(paths []Path) []Finding {
	best := map[[2]string]Path{}
	var pairs [][2]string
	for _, p := range paths {
		if p.From == "" || p.RTT == 0 {
			continue
		}
		pair := [2]string{min(p.From, p.To), max(p.From, p.To)}
		old, seen := best[pair]
		if !seen {
			pairs = append(pairs, pair)
		}
		if !seen || p.RTT < old.RTT {
			best[pair] = p
		}
	}
	var near, far []string
	unknown := 0
	for _, pair := range pairs {
		p := best[pair]
		text := fmt.Sprintf("%s and %s (%v)", pair[0], pair[1], brief(p.RTT))
		switch {
		case p.FromZone == "" || p.ToZone == "":
			unknown++
		case p.FromZone != p.ToZone && p.RTT < nearRTT:
			near = append(near, text)
		case p.FromZone == p.ToZone && p.RTT > farRTT:
			far = append(far, text)
		}
	}
	const fix = "give each node the physical id of its zone, such as: btrlog node --zone use1-az1"
	var findings []Finding
	if len(near) > 0 {
		findings = append(findings, Found(Warning, "zones", "nodes in different zones are less than %v apart, "+
			"so they may fail together: %s", nearRTT, strings.Join(near, ", ")).WithFix(fix))
	}
	if len(far) > 0 {
		findings = append(findings, Found(Warning, "zones", "nodes in the same zone are more than %v apart, "+
			"so a zone may be wrong or the network slow: %s", farRTT, strings.Join(far, ", ")).WithFix(fix))
	}
	if unknown > 0 {
		findings = append(findings, Found(Unchecked, "zones", "in %d of %d pairs of nodes, a node has no zone",
			unknown, len(pairs)).WithFix(fix))
	}
	if len(findings) == 0 && len(pairs) > 0 {
		findings = append(findings, Found(OK, "zones", "the round trips fit the zones; pairs measured: %d", len(pairs)))
	}
	return findings
}
