package httpstore

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/btrlog/btrlog/objstore"
)

// An address may lead to another cluster's node, through a mistake in a list or because it has been
// reused. That node's store would give wrong answers to every request.

// HeaderCluster names a cluster by its id. In a request, it is the only cluster whose nodes may
// answer. In a refusal, it is the node's own.
const HeaderCluster = "Btrlog-Cluster"

// ErrOtherCluster is among the causes of an objstore.ErrUnavailable if a node has refused the
// request because of [Store.StayWith].
var ErrOtherCluster = errors.New("it belongs to another cluster")

// StayWith makes the nodes of all other clusters refuse the Store's requests. The Store then passes
// them over, as if they were down.
func (s *Store) StayWith(cluster string) { s.cluster.Store(&cluster) }

// RefuseStranger refuses a request that is meant for another cluster, and reports whether it has.
// A node that does not know its cluster yet passes "", and then refuses any that names one.
func RefuseStranger(w http.ResponseWriter, r *http.Request, cluster string) bool {
	meant := r.Header.Get(HeaderCluster)
	if meant == "" || meant == cluster {
		return false
	}
	reason := errors.New("the node is starting: it has not joined its cluster yet")
	if cluster != "" {
		w.Header().Set(HeaderCluster, cluster)
		reason = fmt.Errorf("the request is for cluster %.16s, not %s", meant, cluster)
	}
	Refuse(w, &objstore.Error{Store: "node", Op: "serve", Kind: objstore.ErrUnavailable, Err: reason})
	return true
}

// strangerOf returns the failure of a reply that RefuseStranger has sent to another cluster's
// client, or nil.
func strangerOf(reply *http.Response) *failure {
	theirs := reply.Header.Get(HeaderCluster)
	if theirs == "" {
		return nil
	}
	return &failure{kind: objstore.ErrUnavailable, next: true, err: fmt.Errorf(
		"%w, %.16q; correct the list of nodes, or connect again if the cluster was rebuilt", ErrOtherCluster, theirs)}
}
