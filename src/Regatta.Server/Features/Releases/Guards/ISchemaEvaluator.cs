namespace Regatta.Server.Features.Releases.Guards;

/// <summary>A JSON Schema, or a value to check against the schema before it. Both are meant to be UTF-8.</summary>
internal readonly record struct SchemaInput(bool IsSchema, ReadOnlyMemory<byte> Json);

/// <summary>Runs a <see cref="SchemaWorker"/>. The simulator has its own, because it starts no processes. Thread-safe.</summary>
internal interface ISchemaEvaluator
{
    /// <returns>
    /// Each input's problem in order, or an empty string if it has none. Ends early at an input that needs too much time or memory.
    /// </returns>
    /// <exception cref="ServerException">The worker cannot start.</exception>
    IAsyncEnumerable<string> EvaluateAsync(IEnumerable<SchemaInput> inputs, CancellationToken cancellationToken);
}
