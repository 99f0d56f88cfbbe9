/// A second implementation of paging. The specification leaves the sizes open (Regatta.Spec.Pages has the rules for any division); these
/// sizes are exact, so that pages are neither too large nor unnecessarily small.
module Regatta.Testing.Tables.PagingModel

open Regatta.Spec

/// Bytes of one answer before its first record, and of one record beside key and value.
let private headerBytes = 32L
let private recordBytes = 48L

type private Budget = { Left: int64; Empty: bool }

let private newBudget pageBytes = { Left = int64 pageBytes; Empty = true }

/// As many as fit, at least one in the whole reply; and the rest.
let private fit budget kvs =
    let rec take budget taken (kvs: KeyValue list) =
        match kvs with
        | kv :: rest ->
            let size = int64 kv.Key.Length + int64 kv.Entry.Value.Length + recordBytes

            if budget.Empty || size <= budget.Left then
                take { Left = budget.Left - size; Empty = false } (kv :: taken) rest
            else
                List.rev taken, kvs, budget
        | [] -> List.rev taken, [], budget

    take { budget with Left = budget.Left - headerBytes } [] kvs

let private splitPage budget (result: RangeReply) =
    match fit budget result.Kvs with
    | _, [], budget -> result, [], budget
    | kvs, rest, budget -> { Kvs = kvs; More = true; Count = int64 kvs.Length }, rest, budget

/// The pages of an answer, in order.
let pages pageBytes (whole: RangeReply) =
    let rec next result =
        match splitPage (newBudget pageBytes) result with
        | page, [], _ -> [ page ]
        | page, rest, _ -> page :: next { result with Kvs = rest; Count = int64 rest.Length }

    next whole

/// The reply to a transaction: all its range operations share one page.
let reply pageBytes (txn: Txn) (reply: Reply) =
    let operation budget (op, response) =
        match op, response with
        | Op.Range range, Response.Range result ->
            let page, _, budget = splitPage budget result
            // A single key that exists is counted even if it does not fit.
            Response.Range(if KeyRange.isSingle range.Range then { page with Count = result.Count } else page), budget
        | _ -> response, budget

    match reply.Response with
    | Response.Txn(succeeded, responses) ->
        let ops = if succeeded then txn.Success else txn.Failure
        let responses, _ = List.mapFold operation (newBudget pageBytes) (List.zip ops responses)
        { reply with Response = Response.Txn(succeeded, responses) }
    | _ -> reply
