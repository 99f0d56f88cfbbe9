namespace Regatta.Spec

/// Rules for the pages of an answer. The server may choose their sizes.
module Pages =
    let private require condition message = if condition then Ok() else Error message

    /// The first failed check, if any.
    let private firstError checks = checks |> List.tryFind Result.isError |> Option.defaultValue (Ok())

    /// Checks that the pages in the order received are the complete answer: all have one revision; nothing is missing, repeated or out of
    /// order; each has its own count; `More` is set on every page but the last, which has the value of the whole answer. An empty answer is
    /// one empty page. `expected` is the model's answer.
    let checkAll (expected: RangeReply) (pages: RangeReply list) =
        match List.rev pages with
        | [] -> Error "there is no page, not even an empty one"
        | last :: earlier ->
            firstError
                [ require (List.collect _.Kvs pages = expected.Kvs) "the pages' keys and values are not those of the answer"
                  require (List.sumBy _.Count pages = expected.Count) "the pages' counts do not add up to the answer's"
                  require (last.More = expected.More) $"more is {last.More} on the last page, {expected.More} in the answer"
                  require (List.forall _.More earlier) "a page that is not the last says that there is no more"
                  require (List.forall (fun page -> page.Count > 0L) earlier) "a page that is not the last is empty"
                  require (earlier.IsEmpty || last.Count > 0L) "the last of several pages is empty"
                  require
                      (pages |> List.forall (fun page -> page.Kvs.IsEmpty || page.Count = int64 page.Kvs.Length))
                      "a page miscounts its keys" ]

    /// Checks a single page as a reply to a range: it must be the whole answer, or a non-empty beginning of it with `More` set.
    let checkFirst (expected: RangeReply) (page: RangeReply) =
        if page.Count = expected.Count then
            checkAll expected [ page ]
        else
            firstError
                [ require (page.Count > 0L && page.Count < expected.Count) $"a first page of {page.Count} keys of {expected.Count}"
                  require page.More "the first page says that there is no more"
                  require (page.Count = int64 page.Kvs.Length) "the page miscounts its keys"
                  require
                      (page.Kvs = List.truncate page.Kvs.Length expected.Kvs)
                      "the page's keys and values are not the first of the answer" ]
