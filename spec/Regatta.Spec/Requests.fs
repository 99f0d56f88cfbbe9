namespace Regatta.Spec

open System

/// Random requests for tests that check histories.
module Requests =
    /// Random requests of all kinds, for a number of keys. Values are unique and short, so a value identifies its writer.
    let generate (random: Random) (keys: int) (number: int) =
        let keyAt (i: int) = Bytes.OfText $"k{i:D4}"
        let key () = keyAt (random.Next keys)
        let value part = Bytes.OfText $"v{number}-{part}"
        let flag () = random.Next 2 = 0
        let put key part : PutOp = { Key = key; Value = value part; PrevKv = flag () }
        let rangeOp range : RangeOp = { Range = range; Limit = 0L; Projection = Projection.Full }
        let get () = Op.Range(rangeOp (KeyRange.single (key ())))
        let rangeFrom first = KeyRange.between (keyAt first) (keyAt (first + 5))

        match random.Next 100 with
        | roll when roll < 40 -> Request.Write(Command.Put(put (key ()) 0))
        | roll when roll < 50 -> Request.Write(Command.Delete { Range = KeyRange.single (key ()); PrevKv = flag (); Count = flag () })
        | roll when roll < 52 -> Request.Write(Command.Delete { Range = rangeFrom (random.Next keys); PrevKv = true; Count = true })
        | roll when roll < 65 ->
            let comparison =
                { Range = KeyRange.single (key ())
                  Relation = Relation.Greater
                  Operand = Operand.Version 0L }

            let success = [ Op.Put(put (key ()) 0); get (); Op.Put(put (key ()) 1) ]

            Request.Write(
                Command.Txn
                    { Compares = [ comparison ]
                      Success = success
                      Failure = [ get (); Op.Put(put (key ()) 2) ] }
            )
        | roll when roll < 80 -> Request.Read(Query.Range(rangeOp (KeyRange.single (key ())), RevisionFilter.None))
        | roll when roll < 85 -> Request.Read(Query.Range(rangeOp (rangeFrom (random.Next keys)), RevisionFilter.None))
        | roll when roll < 90 -> Request.Read(Query.Txn { Compares = []; Success = [ get (); get () ]; Failure = [] })
        | _ -> Request.LocalRead(Query.Range(rangeOp (KeyRange.single (key ())), RevisionFilter.None))
