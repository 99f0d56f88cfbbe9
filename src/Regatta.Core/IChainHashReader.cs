namespace Regatta.Core;

public interface IChainHashReader
{
    /// <summary>
    /// Returns the hash of the table's history at a revision. If a history break skipped that revision, returns the hash at the break
    /// instead, which never matches the hash of a replica that has the revision.
    /// </summary>
    /// <param name="revision">From 0 to <see cref="ITableReader.Revision"/>.</param>
    /// <exception cref="TableClosedException">The store is closed, and the revision is not its last one.</exception>
    ChainHashLookup ReadChainHash(long revision);
}
