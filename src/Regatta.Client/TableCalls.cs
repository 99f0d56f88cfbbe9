using Regatta.Protocol.V1;

namespace Regatta.Client;

/// <summary>
/// Client for the Tables service: creates, deletes and lists tables. Throws the same exceptions as <see cref="KeyValueCalls"/>.
/// </summary>
public sealed class TableCalls
{
    private readonly FailoverCallRunner _runner;

    internal TableCalls(FailoverCallRunner runner) => _runner = runner;

    /// <summary>Creates a table, and completes when it accepts writes.</summary>
    public Task<CreateTableResponse> CreateAsync(string name, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Tables.TablesClient(invoker).CreateAsync(new() { Name = name }, options), token);

    public Task<DeleteTableResponse> DeleteAsync(string name, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Tables.TablesClient(invoker).DeleteAsync(new() { Name = name }, options), token);

    /// <summary>Lists all tables, sorted by name.</summary>
    public Task<ListTablesResponse> ListAsync(CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Tables.TablesClient(invoker).ListAsync(new(), options), token);
}
