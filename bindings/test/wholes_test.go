package test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
)

func TestEveryLanguageDeclaresAWhole(t *testing.T) {
	n := startNodes(t, nil)
	each(t, func(t *testing.T, language string) {
		d := connect(t, n, language, "kind", "shop")
		d.do("create @", "create @.a", "create @.b", "create @.x", "create @.y")
		d.do("writer @ parts @.a,@.b needs @.x,@.y objects true", "close")
		d.do("writer @.a whole @", "close")
		d.do("writer @.b whole @ force true", "close") // as an owner
		d.do("writer @", "close")                      // an open without these options keeps them
		d.fails("writer @ whole @", "invalid")

		want := btrlog.Declaration{Parts: []string{language + ".a", language + ".b"}, Objects: true,
			Needs: []btrlog.Ref{{Name: language + ".x"}, {Name: language + ".y"}}}
		equal(t, fmt.Sprint(n.info(t, language).Declared), fmt.Sprint(want))

		refused(t, "part of "+language, n.command("log", "delete", "--yes", language+".b"))
		n.btrlog(t, "log", "delete", "--yes", language)
		equal(t, strings.Join(strings.Fields(d.do("list @.")), " "), d.named("@.x @.y"))
	})
}
