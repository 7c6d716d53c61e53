// Prints what programs can rely on in the package of the working directory, one fact a line.
//
// As in Go's own compatibility promise, a struct may gain fields. An interface that gains a method breaks those who
// implement it. Parameters have no names here, because no caller writes them.
package main

import (
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"log"
	"strings"
)

func main() {
	pkg, err := importer.ForCompiler(token.NewFileSet(), "source", nil).Import(".")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("package", pkg.Name())
	for _, name := range pkg.Scope().Names() {
		if !token.IsExported(name) {
			continue
		}
		switch object := pkg.Scope().Lookup(name).(type) {
		case *types.Const:
			fmt.Printf("const %s %s = %s\n", name, text(object.Type()), object.Val().ExactString())
		case *types.Var:
			fmt.Printf("var %s %s\n", name, text(object.Type()))
		case *types.Func:
			fmt.Printf("func %s %s\n", name, text(object.Type()))
		case *types.TypeName:
			describeType(name, object.Type())
		}
	}
}

func describeType(name string, named types.Type) {
	fmt.Println("type", name)
	if types.Comparable(named) {
		fmt.Println("type", name, "is comparable")
	}
	switch shape := named.Underlying().(type) {
	case *types.Struct:
		describeFields(name, shape)
	case *types.Interface:
		for at := 0; at < shape.NumMethods(); at++ {
			fmt.Println("type", name, "requires", shape.Method(at).Name())
		}
	default:
		fmt.Println("type", name, "is", text(shape))
	}
	for receiver, of := range map[string]types.Type{name: named, "*" + name: types.NewPointer(named)} {
		methods := types.NewMethodSet(of)
		for at := 0; at < methods.Len(); at++ {
			if method := methods.At(at).Obj(); method.Exported() {
				fmt.Printf("method (%s).%s %s\n", receiver, method.Name(), text(method.Type()))
			}
		}
	}
}

func describeFields(name string, shape *types.Struct) {
	for at := 0; at < shape.NumFields(); at++ {
		if field := shape.Field(at); field.Exported() {
			fmt.Printf("field %s.%s %s\n", name, field.Name(), text(field.Type()))
		}
	}
}

func text(of types.Type) string {
	signature, isFunction := of.(*types.Signature)
	if !isFunction {
		return types.TypeString(of, (*types.Package).Name)
	}
	parameters := texts(signature.Params())
	if last := len(parameters) - 1; signature.Variadic() {
		parameters[last] = "..." + strings.TrimPrefix(parameters[last], "[]")
	}
	return fmt.Sprintf("func(%s) (%s)", strings.Join(parameters, ", "), strings.Join(texts(signature.Results()), ", "))
}

func texts(tuple *types.Tuple) []string {
	all := make([]string, tuple.Len())
	for at := range all {
		all[at] = text(tuple.At(at).Type())
	}
	return all
}
