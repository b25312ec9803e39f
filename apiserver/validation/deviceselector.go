package validation

import (
	"errors"
	"slices"

	"github.com/google/cel-go/common/ast"
	"github.com/google/cel-go/common/operators"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/cel/environment"
	dracel "k8s.io/dynamic-resource-allocation/cel"

	"skein.dev/skein/api/quantity"
)

// deviceVariable is the one variable of a device selector.
const deviceVariable = "device"

// checkDeviceSelectors validates CEL selectors. Those that are stored already
// are not compiled again.
func checkDeviceSelectors(p *problems, path *field.Path, list []resourcev1.DeviceSelector, stored bool) {
	checkEach[resourcev1.DeviceSelector, string](p, path, list, resourcev1.DeviceSelectorsMaxSize, nil, func(at *field.Path, s *resourcev1.DeviceSelector) {
		if s.CEL == nil {
			p.addRequired(at.Child("cel"), "")
			return
		}
		if !stored {
			checkDeviceExpression(p, at.Child("cel", "expression"), s.CEL.Expression)
		}
	})
}

func checkDeviceExpression(p *problems, at *field.Path, text string) {
	if len(text) > resourcev1.CELSelectorExpressionMaxLength {
		p.addErrors(field.TooLong(at, "", resourcev1.CELSelectorExpressionMaxLength))
		return
	}
	level := environment.NewExpressions
	result := dracel.GetCompiler(dracel.Features{EnableConsumableCapacity: true}).CompileCELExpression(text, dracel.Options{EnvType: &level})
	if result.Error != nil {
		p.addErrors(celError(at, text, result.Error))
		return
	}
	p.forbidIf(at, result.MaxCost > resourcev1.CELSelectorExpressionMaxCost, "too complex, exceeds cost limit")
	parsed, _ := result.Environment.Parse(text) // it has compiled
	if err := checkQuantityCalls(ast.NavigateAST(parsed.NativeRep())); err != nil {
		p.addInvalid(at, text, err.Error())
	}
}

// checkQuantityCalls refuses an expression whose author could have a vast quantity parsed. The
// scheduler evaluates selectors, CEL's cost does not count the parsing, and nothing cancels it: one
// claim would stop the scheduling of all namespaces. Upstream has no such rule.
func checkQuantityCalls(root ast.NavigableExpr) error {
	shadowed := slices.ContainsFunc(ast.MatchDescendants(root, ast.KindMatcher(ast.ComprehensionKind)), func(e ast.NavigableExpr) bool {
		c := e.AsComprehension()
		return slices.Contains([]string{c.IterVar(), c.IterVar2(), c.AccuVar()}, deviceVariable)
	})
	for _, e := range ast.MatchDescendants(root, ast.KindMatcher(ast.CallKind)) {
		call := e.AsCall()
		if !slices.Contains([]string{"quantity", "isQuantity", ".quantity", ".isQuantity"}, call.FunctionName()) {
			continue
		}
		argument := call.Args()[0]
		if argument.Kind() == ast.LiteralKind {
			text, _ := argument.AsLiteral().Value().(string)
			if err := quantity.CheckText(text); err != nil {
				return err
			}
		} else if shadowed || !isDeviceField(argument) {
			return errors.New("a quantity must be made of a string literal or of an attribute of the device")
		}
	}
	return nil
}

// isDeviceField reports whether e is a path like device.attributes["a"].b.
func isDeviceField(e ast.Expr) bool {
	switch e.Kind() {
	case ast.SelectKind:
		return isDeviceField(e.AsSelect().Operand())
	case ast.CallKind:
		return e.AsCall().FunctionName() == operators.Index && isDeviceField(e.AsCall().Args()[0])
	default:
		return e.AsIdent() == deviceVariable
	}
}
