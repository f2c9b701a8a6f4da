package node

import (
	"fmt"
	"net/http"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/audit"
	"github.com/btrlog/btrlog/internal/node/proxy"
	"github.com/btrlog/btrlog/internal/node/respond"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

// serveRights serves wire.RightsPath.
func serveRights(w http.ResponseWriter, r *http.Request) {
	var id *auth.Identity
	if by := callerOf(r); by != nil {
		id = by.identity
	}
	respond.JSON(w, id)
}

// serveReport serves wire.ReportPath. To a node, a new user or a deleted topic is just an append to
// the gateways' catalog, so it takes the word of those who could make that change.
func serveReport(w http.ResponseWriter, r *http.Request) {
	e, err := audit.ReadReport(r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	by := callerOf(r)
	if by == nil { // nothing that an anonymous caller does is audited
		return
	}
	if _, ok := auth.GatewayOf(e.Log); !ok || !by.identity.AsClient().Allows(auth.Append, e.Log) ||
		by.node.security.reserved.RequireGateway(by.identity, e.Log) != nil {
		refusal := by.identity.Forbid(fmt.Sprintf("report a change of the catalog %.80q", e.Log))
		by.Refused(refusal)
		httpstore.Refuse(w, proxy.Refusal(objstore.ErrDenied, refusal))
		return
	}
	by.Audit(e)
}
