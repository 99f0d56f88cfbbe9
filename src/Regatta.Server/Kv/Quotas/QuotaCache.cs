using Regatta.Server.Catalogue;

namespace Regatta.Server.Kv.Quotas;

/// <summary>The quotas in this node's catalogue. The first caller after a change reads them again. Thread-safe.</summary>
internal sealed class QuotaCache(TableCatalogue catalogue)
{
    private volatile Entry? _entry;

    public QuotaSet Current
    {
        get
        {
            CataloguePlace place = catalogue.Place;
            if (_entry is not { } entry || entry.Place != place)
                _entry = entry = new Entry(place, catalogue.Read(QuotaRecords.Read));
            return entry.Quotas;
        }
    }

    /// <summary>The quotas as of a place in the catalogue's history, or later.</summary>
    private sealed record Entry(CataloguePlace Place, QuotaSet Quotas);
}
