/// What uses what. The compiled code has every use but those of constants, which the `using` lines add: the build refuses unused ones.
module Dependencies

open Mono.Cecil
open Sources

/// A type or a file (`User`) of the namespace `From` uses a type of the namespace `To`, or imports it (`Used`).
type Dependency = { From: string; User: string; To: string; Used: string }

let describe dependency = $"{dependency.User} uses {dependency.Used}"

/// Nested types, and those that the compiler makes for lambdas and async methods, count as the type around them.
let rec private outermost (typeRef: TypeReference) = if typeRef.IsNested then outermost typeRef.DeclaringType else typeRef

/// The types that a type is made of: `List<Key[]>` has List and Key.
let rec private parts (typeRef: TypeReference) : TypeReference seq =
    match typeRef with
    | :? GenericInstanceType as generic -> Seq.collect parts (Seq.append [ generic.ElementType ] generic.GenericArguments)
    | :? FunctionPointerType
    | :? GenericParameter -> []
    | :? TypeSpecification as built -> parts built.ElementType
    | _ -> [ outermost typeRef ]

let private signature (methodRef: MethodReference) : TypeReference seq =
    seq {
        yield methodRef.DeclaringType
        yield methodRef.ReturnType
        yield! methodRef.Parameters |> Seq.map _.ParameterType

        match methodRef with
        | :? GenericInstanceMethod as generic -> yield! generic.GenericArguments
        | _ -> ()
    }

let private attributes (owner: ICustomAttributeProvider) = owner.CustomAttributes |> Seq.map _.AttributeType

let private inBody (body: Cil.MethodBody) : TypeReference seq =
    seq {
        yield! body.Variables |> Seq.map _.VariableType

        for handler in body.ExceptionHandlers do
            if handler.HandlerType = Cil.ExceptionHandlerType.Catch then yield handler.CatchType

        for instruction in body.Instructions do
            match instruction.Operand with
            | :? TypeReference as typeRef -> yield typeRef
            | :? MethodReference as methodRef -> yield! signature methodRef
            | :? FieldReference as field -> yield! [ field.DeclaringType; field.FieldType ]
            | _ -> ()
    }

let private usedBy (typeDef: TypeDefinition) : TypeReference seq =
    seq {
        if not typeDef.IsInterface then yield typeDef.BaseType
        yield! attributes typeDef
        yield! typeDef.Interfaces |> Seq.map _.InterfaceType
        yield! typeDef.Fields |> Seq.map _.FieldType

        for method in typeDef.Methods do
            yield! signature method
            yield! attributes method
            if method.HasBody then yield! inBody method.Body
    }

/// Such as the class behind a collection expression, which the compiler puts into no namespace.
let private isSynthesized (typeRef: TypeReference) = typeRef.Name.StartsWith '<'

let ofProject (project: Project) =
    use assembly = ModuleDefinition.ReadModule project.Assembly
    // Top-level statements are in no namespace; their file is in the project's root.
    let namespaceOf (typeRef: TypeReference) = if typeRef.Namespace = "" then project.RootNamespace else typeRef.Namespace

    List.distinct
        [ for typeDef in assembly.GetTypes() do
              let user = outermost typeDef

              if not (isSynthesized user) then
                  for used in Seq.collect parts (usedBy typeDef) do
                      if not (isSynthesized used) then
                          { From = namespaceOf user
                            User = user.FullName
                            To = namespaceOf used
                            Used = used.FullName }

          for file in project.Files do
              for imported in captures @"^using ([\w.]+);" file.Text do
                  { From = file.FolderNamespace; User = file.Path; To = imported; Used = imported } ]

/// The classes that protoc generates for services, with their clients and base classes inside.
let serviceStubs (protocol: Project) =
    use assembly = ModuleDefinition.ReadModule protocol.Assembly

    set
        [ for typeDef in assembly.Types do
              if typeDef.Fields |> Seq.exists (fun field -> field.Name = "__ServiceName") then typeDef.FullName ]

/// The native libraries that a project calls.
let nativeLibraries (project: Project) =
    use assembly = ModuleDefinition.ReadModule project.Assembly
    [ for library in assembly.ModuleReferences -> library.Name ]

/// The dependencies that lie on a cycle of namespaces.
let onCycles (dependencies: Dependency list) =
    let crossNamespace = dependencies |> List.filter (fun dependency -> dependency.From <> dependency.To)
    let next = crossNamespace |> List.groupBy _.From |> Map |> Map.map (fun _ all -> set (List.map _.To all))

    let rec visit seen from =
        Set.difference (next.TryFind from |> Option.defaultValue Set.empty) seen
        |> Set.fold (fun seen found -> visit (Set.add found seen) found) seen

    let reachable = next |> Map.map (fun from _ -> visit Set.empty from)

    crossNamespace
    |> List.filter (fun dependency -> reachable.TryFind dependency.To |> Option.exists (Set.contains dependency.From))
