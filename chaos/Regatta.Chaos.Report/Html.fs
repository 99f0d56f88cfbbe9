namespace Regatta.Chaos.Report

open System.IO
open System.Net

/// A part of a page. Text and attributes are always escaped; only the report's own assets and its JSON are inserted unchanged.
type internal Html =
    | Text of string
    | Element of name: string * attributes: (string * string) list * content: Html list
    | Asset of string

module internal Html =
    let private voidElements = set [ "meta" ]

    let rec write (page: TextWriter) html =
        match html with
        | Text text -> page.Write(WebUtility.HtmlEncode text)
        | Asset text -> page.Write text
        | Element(name, attributes, content) ->
            page.Write $"<{name}"

            for name, value in attributes do
                page.Write $" {name}=\"{WebUtility.HtmlEncode value}\""

            page.Write ">"
            content |> List.iter (write page)

            if not (voidElements.Contains name) then page.Write $"</{name}>"

    let element name attributes content = Element(name, attributes, content)

    /// An element with a class and nothing else.
    let withClass name cssClass content = Element(name, [ "class", cssClass ], content)

    let withText name text = Element(name, [], [ Text text ])

    /// A table from its headings and its rows.
    let table cssClass (headings: string list) rows =
        let heading (text: string) = Element("th", [ "scope", "col" ], [ Text text ])

        withClass "table" cssClass [ Element("thead", [], [ Element("tr", [], headings |> List.map heading) ]); Element("tbody", [], rows) ]
