using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Kv;

internal sealed class KeyCompareAndSwap(CommandInvocation run, ByteString key) : IDisposable
{
    // Always use a session, so that the write fails if the table is recreated after the read. Comparing revisions is not enough, because
    // the new table's revisions are unrelated to the old ones.
    private readonly RegattaClient _client = new(run.ConnectionOptions with { Session = run.ConnectionOptions.Session ?? Session.Begin() });

    public string DisplayKey => ByteEscaping.Escape(key.Span);

    /// <summary>Reads the key's latest value from the leader site.</summary>
    /// <returns>The key-value pair, or null if the key does not exist.</returns>
    /// <exception cref="CommandException">The key is attached to a lease, and writing it would detach it.</exception>
    public async Task<KeyValue?> ReadAsync(CancellationToken token)
    {
        RangeResponse reply = await _client.Kv.RangeAsync(
            new RangeRequest { Table = run.TableNameUtf8, Key = key, Consistency = Consistency.Global }, token);
        if (reply.Kvs is [{ Lease: not 0 }])
        {
            throw new CommandException(
                ExitCode.Failed, $"cannot edit key {DisplayKey}: it has a lease, which saving would detach, so the key would never expire",
                $"write the new value with `regatta kv put KEY VALUE --lease {LeaseArguments.FormatId(reply.Kvs[0].Lease)}`");
        }

        return reply.Kvs.FirstOrDefault();
    }

    /// <param name="modRevision">The expected mod revision, or 0 if the key must not exist.</param>
    /// <exception cref="CommandException">The key's mod revision does not match.</exception>
    public async Task<WriteResultPrinter> WriteAsync(long modRevision, ByteString value, bool prevKv, CancellationToken token)
    {
        RequestOp put = new() { RequestPut = new() { Key = key, Value = value, PrevKv = prevKv } };
        TxnResponse reply = await SendAsync(CreateTxn(modRevision, [put]), token);
        return new WriteResultPrinter(reply.Header, null, reply.Responses[0].ResponsePut?.PrevKv is { } previous ? [previous] : []);
    }

    /// <inheritdoc cref="WriteAsync"/>
    public async Task<DeleteRangeResponse> DeleteAsync(long modRevision, bool prevKv, CancellationToken token)
    {
        TxnResponse reply = await SendAsync(CreateDeleteTxn(modRevision, prevKv), token);
        ResponseOp.Types.DeleteRange result = reply.Responses[0].ResponseDeleteRange;
        return new DeleteRangeResponse { Header = reply.Header, Deleted = result.Deleted, PrevKvs = { result.PrevKvs } };
    }

    /// <summary>Fails as <see cref="DeleteAsync"/> would, but deletes nothing.</summary>
    public async Task CheckDeleteAsync(long modRevision, bool prevKv, CancellationToken token)
    {
        await run.CheckAsync(client => client.Kv.TxnAsync(CreateDeleteTxn(modRevision, prevKv), token));
        // A node's dry run does not evaluate compares, so a read-only transaction does.
        await SendAsync(new TxnRequest(CreateTxn(modRevision, [])) { Consistency = Consistency.Global }, token);
    }

    public void Dispose() => _client.Dispose();

    private TxnRequest CreateDeleteTxn(long modRevision, bool prevKv) =>
        CreateTxn(modRevision, [new RequestOp { RequestDeleteRange = new() { Key = key, PrevKv = prevKv, Count = true } }]);

    private TxnRequest CreateTxn(long modRevision, RequestOp[] changes) => new()
    {
        Table = run.TableNameUtf8,
        Compare = { new Compare { Key = key, Target = Compare.Types.CompareTarget.Mod, ModRevision = modRevision } },
        Success = { changes },
        Failure = { new RequestOp { RequestRange = new() { Key = key, KeysOnly = true } } },
    };

    private async Task<TxnResponse> SendAsync(TxnRequest request, CancellationToken token)
    {
        TxnResponse reply = await _client.Kv.TxnAsync(request, token);
        if (reply.Succeeded)
            return reply;
        long modRevision = request.Compare[0].ModRevision;
        string conflict = reply.Responses[0].ResponseRange.Kvs switch
        {
            [] => "does not exist",
            _ when modRevision == 0 => "already exists",
            [var current, ..] => $"was last changed at revision {current.ModRevision}, not {modRevision}",
        };
        throw new CommandException(
            ExitCode.Failed, $"key {DisplayKey} {conflict}; nothing was written", "`regatta kv history` shows what happened to the key");
    }
}
