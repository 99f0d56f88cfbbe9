namespace Regatta.Chaos.Operators

open System.Threading.Tasks
open Grpc.Core
open Regatta.Protocol

/// The token of the administrator, with which operators and clients work, and those that operators may delete, by owner.
type Tokens = { Admin: string; Guests: (string * string) list }

module Tokens =
    /// Creates the tokens and the access rules at a leader site that has none.
    let create (leader: Endpoint) =
        task {
            let access = V1Ext.Access.AccessClient leader.V1

            let add (caller: string option) (rule: V1Ext.AccessRule) =
                task {
                    let request = V1Ext.CreateTokenRequest(Who = rule.Who)

                    let! created =
                        access.CreateTokenAsync(request, Calls.withDeadline leader.Clock 60.0 (defaultArg caller "")).ResponseAsync

                    let! _ = access.GrantAsync(rule, Calls.withDeadline leader.Clock 60.0 (defaultArg caller created.Token)).ResponseAsync
                    return rule.Who, created.Token
                }

            let! _, admin = add None (V1Ext.AccessRule(Who = "admin", Tables = "*", Admin = true))
            let guest name = add (Some admin) (V1Ext.AccessRule(Who = name, Tables = "*", Read = true))
            let! first = guest "guest-1"
            let! second = guest "guest-2"
            return { Admin = admin; Guests = [ first; second ] }
        }

    /// Whether a site answers a read with this token. Throws if it neither answers nor refuses the token.
    let isAccepted (site: Endpoint) (token: string) : Task<bool> =
        task {
            try
                let request = V1.RangeRequest(Table = Calls.bytes Layout.permanentTable, Key = Calls.bytes Layout.anchorKey)
                let! _ = V1.KV.KVClient(site.V1).RangeAsync(request, Calls.optionsFor site token).ResponseAsync
                return true
            with :? RpcException as e when e.StatusCode = StatusCode.Unauthenticated || e.StatusCode = StatusCode.PermissionDenied ->
                return false
        }
